"""Cluster bootstrap: the first founder creates the cluster, empty or from its standalone store.

    1. copy the standalone control store into etcd, and delete anything else there
    2. mark the standalone store as migrated, so that it is never opened alone again
    3. write `cluster/id`, which lets the other nodes join

An interrupted bootstrap starts again from step 1. Until step 3, no other node writes to etcd.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Final, NamedTuple

import structlog

from objstore.cluster.control.cluster_id import BEGUN_KEY, RECOVERIES_KEY, join_cluster
from objstore.cluster.control.keys import ROOT_KEYS_KEY
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import CLUSTER_KEY, ControlStore
from objstore.cluster.feature_level import NEW_CLUSTER_KEY
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.cluster.tolerance import DRIVE_TOLERANCE_KEY, require_enough, store_tolerance
from objstore.config.addresses import parse_address
from objstore.config.control_address import OWN_ETCD, parse_control
from objstore.config.nodes import listed_nodes, own_node
from objstore.config.settings import ClusterSettings, Settings
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.initial_members import NodeAddress, first_members
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.model.errors import Unavailable
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.node_management.joining.shared_root_keys import seal_keys_of
from objstore.node_management.joining.standalone_migration import StandaloneStore
from objstore.node_management.local.drive_registration import name_without_disks
from objstore.replication.erasure_code_goals import founding_item
from objstore.rpc.method import TEXT, Method
from objstore.runtime.tasks import wait_for_event

__all__ = [
    "KNOWN",
    "Bootstrapper",
    "awaited",
    "begin_cluster",
    "bootstrap_cluster",
    "require_first",
    "require_no_other",
]

KNOWN: Final = Method[None, str]("cluster.known", 2.0, response=TEXT)
"""Returns the ID of the cluster that a node knows, or an empty string."""
_AT_ONCE: Final = 64
_LOOK_S: Final = 0.1
_RETRY_TIMEOUT_S: Final = 10.0
"""How long a node waits for etcd before it logs the cause."""

_log = structlog.get_logger("objstore.cluster")


def require_first(cluster: ClusterSettings, before: StandaloneStore) -> None:
    """Refuse a standalone store unless this node is the first in `--join`. Raises `StartupError`."""
    first, local = listed_nodes(cluster)[0], own_node(cluster)
    if local != first:
        raise StartupError(
            f"{before.directories[0]} contains a standalone store, but a new cluster "
            f"can adopt only the store of its first node, {first}",
            next_step=f"to keep this store, list all nodes in --join and put {local} first, on every node; otherwise use "
            "other directories here, because two stores cannot be merged",
        )


async def require_no_other(cluster: ClusterSettings, peers: Peers, local: str) -> None:
    """Raise `StartupError` if the other nodes serve another store than the standalone store `local`.

    Waits until that is known. Call before anything is changed on this node.
    """
    found = await (
        _known_to_nodes(cluster, peers) if cluster.control == OWN_ETCD else _in_etcd(cluster)
    )
    if found not in {"", local}:
        raise StartupError(
            f"these directories contain the standalone store {local}, but the nodes in --join already serve store {found}",
            next_step="give this node other directories; then serve the old store "
            "separately and copy its objects with any S3 client",
        )


async def _known_to_nodes(cluster: ClusterSettings, peers: Peers) -> str:
    """Return the first cluster ID that an initial etcd member reports, or an empty string once all report none."""
    nodes = [NodeAddress(*parse_address(text)) for text in listed_nodes(cluster)]
    founders = peers.others[: max(1, len(first_members(nodes)) - 1)]
    while True:
        responses, errors = await KNOWN.broadcast(founders, None)
        if found := next(filter(None, responses.values()), ""):
            return found
        if not errors:
            return ""
        await asyncio.sleep(_LOOK_S)


async def _in_etcd(cluster: ClusterSettings) -> str:
    named = parse_control(cluster.control)
    if named is None:
        return ""
    async with EtcdControlStore(named, jitter=random.Random()) as etcd:  # noqa: S311 - spreads retries
        item = await RetryingControlStore(etcd).get(CLUSTER_KEY)
    return "" if item is None else item.value.decode()


class Bootstrapper(NamedTuple):
    """The inputs of a cluster bootstrap: the standalone store to adopt, if any, and the cluster secret."""

    before: StandaloneStore | None
    secret: ClusterSecret
    tolerance: int = 1
    """The tolerance of a new store. A standalone store keeps its own."""
    founding: Mapping[str, bytes] = MappingProxyType({})
    """The control store items that choose the erasure code and the drive tolerance."""

    @classmethod
    def of(
        cls, settings: Settings, before: StandaloneStore | None, secret: ClusterSecret
    ) -> Bootstrapper:
        storage = settings.storage
        founding = founding_item(storage.initial_data_tolerance, len(settings.cluster.join))
        if before is None and storage.initial_drive_tolerance > 1:
            founding[DRIVE_TOLERANCE_KEY] = b"2"
        return cls(before, secret, storage.initial_tolerance, founding)


async def begin_cluster(
    control: EtcdMirror,
    peers: Peers,
    cluster: ClusterSettings,
    founder: Bootstrapper | None,
) -> None:
    """Wait until this node knows its cluster, and create it if necessary. `founder` is None if this node must not.

    Raises `StartupError`.
    """

    async def known_cluster(_request: None) -> str:
        return control.cluster

    peers.router.register(KNOWN, known_cluster)
    while not control.cluster:
        if founder is not None and control.loaded.is_set() and await _is_first(peers):
            # A DNS name may resolve to more nodes later.
            if founder.before is None and len(cluster.join) == len(peers.roster.founders):
                require_enough(founder.tolerance, len(cluster.join), "nodes in --join")
            with suppress(Unavailable):  # a recovery is refilling etcd
                await bootstrap_cluster(RetryingControlStore(control), founder)
        await asyncio.sleep(_LOOK_S)
    if not await wait_for_event(control.loaded, _RETRY_TIMEOUT_S):
        _log.warning("cluster_not_joined", cause=awaited(control.cluster, cluster))
        await control.loaded.wait()
    _log.info("cluster_joined", cluster=control.cluster)


def awaited(known: str, cluster: ClusterSettings) -> str:
    """Return the readiness step of a node that waits for its control store. `known` is its cluster ID, if any."""
    if not known:
        return "waiting for a majority of etcd, and for the first node to create the cluster: start all initial nodes"
    if cluster.control != OWN_ETCD:
        return "waiting for the etcd in --control"
    return "waiting for a majority of etcd: start the other nodes, and see `objstore-node cluster status`"


async def _is_first(peers: Peers) -> bool:
    """Return whether this node creates the cluster: it is the first founder with directories, and no node knows a cluster."""
    founders = peers.roster.founders
    if peers.roster.is_joining or peers.address not in founders:
        return False
    gateways = {p.address for p in peers.others if p.node_id == name_without_disks(p.address)}
    if not gateways.issuperset(founders[: founders.index(peers.address)]):
        return False
    return not any((await KNOWN.broadcast(peers.others, None)).responses.values())


async def bootstrap_cluster(control: ControlStore, founder: Bootstrapper) -> None:
    """Create the cluster. Raises `Unavailable` while a recovery is refilling etcd."""
    before, content, fresh = founder.before, {NEW_CLUSTER_KEY: b""}, os.urandom(16).hex()
    if await control.get(RECOVERIES_KEY) is not None:
        raise Unavailable("the control store is being recovered from the nodes' mirrors")
    if before is not None:
        fresh = before.store_id
        keys = await seal_keys_of(before.control, before.directories, founder.secret)
        content = await before.content() | {ROOT_KEYS_KEY: keys}
    await _bring(control, {**content, **founder.founding})
    if before is not None:
        await before.end()
    elif founder.tolerance > 1:
        await store_tolerance(control, founder.tolerance)
    await join_cluster(control, held="", fresh=fresh)


async def _bring(control: ControlStore, content: Mapping[str, bytes]) -> None:
    """Replace the remains of an interrupted bootstrap with `content`.

    Raises `StartupError` if the key prefix holds another application's items.
    """
    there = {item.key: item.value for item in await control.list("")}
    if there and BEGUN_KEY not in there:
        raise StartupError(
            f"etcd already has {counted(len(there), 'unrelated key')} under the cluster's prefix, such as {next(iter(there))}",
            next_step="give the cluster its own prefix: --control etcd://HOST:2379/?prefix=NAME/",
        )
    await control.put(BEGUN_KEY, b"")
    wanted = [key for key, value in content.items() if there.get(key) != value]
    surplus = [key for key in there if key not in content and key != BEGUN_KEY]
    for keys, change in (
        (wanted, lambda key: control.put(key, content[key])),
        (surplus, control.delete),
    ):
        for start in range(0, len(keys), _AT_ONCE):
            await asyncio.gather(*map(change, keys[start : start + _AT_ONCE]))
