"""The cluster settings: this node's peer address, the seeds in `--join`, and their validation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address

from objstore.config.addresses import ANY_HOST, Address, parse_address
from objstore.config.settings import ClusterSettings, Settings

__all__ = ["cluster_problems", "listed_nodes", "members_count", "own_node"]

_ETCD_PORTS = 2
_PORT_MAX = 65_535
_ZONE_CHARACTERS_MAX = 64


def members_count(nodes_count: int) -> int:
    """Return how many etcd members a cluster of this many nodes needs: 1, 3 or 5. An even count adds no fault tolerance."""
    return next((number for number in (5, 3, 1) if nodes_count >= number), 0)


def listed_nodes(cluster: ClusterSettings) -> tuple[str, ...]:
    """Return the seeds, each with a port. Raises `ValueError` for an invalid address."""
    port = parse_address(cluster.peer_address).port
    texts = (text.strip() for item in cluster.join for text in item.split(","))
    return tuple(str(_node(text, port)) for text in texts if text)


def own_node(cluster: ClusterSettings) -> str:
    """Return this node's peer address, normalized like the seeds."""
    return str(_node(cluster.peer_address, 0))


def _node(text: str, port: int) -> Address:
    try:
        address = Address(str(ip_address(text.strip("[]"))), port)
    except ValueError:
        address = parse_address(text) if ":" in text else Address(text, port)
    if address.host in ANY_HOST or not address.port:
        msg = f"{text!r} is not reachable by other nodes: use a specific IP address or hostname, and a port"
        raise ValueError(msg)
    try:
        address.host.encode("idna")
    except UnicodeError as error:
        raise ValueError(f"{text!r} is not a valid host name") from error
    return address._replace(host=address.host.lower())


def cluster_problems(settings: Settings) -> Iterator[str]:
    cluster = settings.cluster
    wanted = {
        "peer_address": bool(cluster.peer_address),
        "join": bool(cluster.join),
        "cluster_secret_file": cluster.cluster_secret_file is not None,
    }
    if not any(wanted.values()):
        yield from _control_problems(cluster)
        return
    if missing := [name for name, is_given in wanted.items() if not is_given]:
        yield f"peer_address, join and cluster_secret_file must be set together: {' and '.join(missing)} missing"
        return
    if settings.storage.drive_sleep and cluster.join:
        yield "drive_sleep: a cluster writes to its drives all the time; remove this setting"
    if cluster.witness and not settings.storage.dirs:
        yield "witness: a witness needs a directory for its catalog replicas"
    if len(cluster.zone) > _ZONE_CHARACTERS_MAX or not cluster.zone.isprintable():
        yield f"zone: {cluster.zone!r} must have at most {_ZONE_CHARACTERS_MAX} printable characters"
    yield from _control_problems(cluster)
    try:
        own = own_node(cluster)
    except ValueError as error:
        yield f"peer_address: {error}"
        return
    try:
        nodes = listed_nodes(cluster)
    except ValueError as error:
        yield f"join: {error}"
        return
    for node, times in Counter(nodes).items():
        if times > 1:
            yield f"join: {node} is given {times} times"
    yield from _gateway_problems(settings, own, nodes)
    yield from _port_problems(settings, parse_address(own))


def _port_problems(settings: Settings, peer: Address) -> Iterator[str]:
    """Reject a peer port that leaves no room for the two ports of a managed etcd member, or that the S3 API needs."""
    has_etcd = settings.cluster.control == "own" and bool(settings.storage.dirs)
    last = peer.port + (_ETCD_PORTS if has_etcd else 0)
    if last > _PORT_MAX:
        yield f"peer_address: etcd needs the two ports above {peer.port}; use a port up to {_PORT_MAX - _ETCD_PORTS}"
    with suppress(ValueError):  # The rule for addresses reports it.
        s3 = parse_address(settings.listen.address)
        if peer.port <= s3.port <= last and s3.host in {*ANY_HOST, peer.host}:
            users = "the other nodes and etcd need" if has_etcd else "the other nodes need"
            yield f"address: {users} port {s3.port} of peer_address {peer}; use another port for one of the two settings"


def _gateway_problems(settings: Settings, own: str, nodes: Sequence[str]) -> Iterator[str]:
    """Reject a list that would make a node without directories an initial etcd member."""
    if settings.storage.dirs or settings.dev or settings.cluster.control != "own":
        return
    count = members_count(len(nodes))
    if own in nodes[:count]:
        yield (
            f"join: {own} has no directory, but is among the first {count} nodes of the list, which run etcd: move it "
            "to the end of the list, omit it from its own --join, give it a small directory and --witness, "
            "or use an external etcd with "
            "--control etcd://HOST:2379"
        )


def _control_problems(cluster: ClusterSettings) -> Iterator[str]:
    if cluster.control == "own":
        return
    from objstore.config.control_address import parse_control  # noqa: PLC0415 - for clusters alone

    if not cluster.join:
        yield "control: an external etcd requires a cluster; also set `join`"
    try:
        parse_control(cluster.control)
    except ValueError as error:
        yield f"control: {error}"
