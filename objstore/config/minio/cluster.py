"""A cluster from MinIO's inputs: finds this node among the volume URLs, and derives the cluster secret from the root keys."""

from __future__ import annotations

import hashlib
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from objstore.cluster.peers.local_node import DIFFERENT_SECRETS
from objstore.cluster.peers.secret import ClusterSecret, new_secret
from objstore.config.addresses import ANY_HOST, Address
from objstore.config.cluster_secret import read_secret_file
from objstore.config.settings import AccessSettings
from objstore.model.startup import StartupError
from objstore.storage.atomic_files import replace_file

__all__ = ["derive_secret", "explaining_secret_errors", "find_local_node", "store_secret"]

_DNS_WAIT_S: Final = 120.0
_RETRY_S: Final = 0.5
_SALT: Final = b"objstore cluster secret 1\0"
_SCRYPT_COST: Final = 1 << 15


def find_local_node(
    nodes: Sequence[Address],
    listen: Address,
    on_wait: Callable[[Sequence[str]], None],
    *,
    timeout_s: float = _DNS_WAIT_S,
) -> Address:
    """Return the node that has the listening port and a name or address of this machine. Raises `StartupError`.

    DNS may learn of a new container after its start, so unresolved names are retried. `on_wait` gets them once.
    """
    candidates = [node for node in nodes if node.port == listen.port]
    label = socket.gethostname().lower().partition(".")[0]
    named = [node for node in candidates if node.host.partition(".")[0] == label]
    if len(named) == 1 and listen.host in ANY_HOST:
        return named[0]
    deadline_s, is_reported = time.monotonic() + timeout_s, False
    while True:
        addresses = {node: _resolve(node.host) for node in candidates}
        local = [node for node in candidates if _is_served(addresses[node], listen)]
        unresolved = [node.host for node in candidates if not addresses[node]]
        if len(local) == 1:
            return local[0]
        if local or not unresolved or time.monotonic() >= deadline_s:
            raise _not_found(nodes, local, unresolved, listen)
        if not is_reported:
            on_wait(unresolved)
            is_reported = True
        time.sleep(_RETRY_S)


def _not_found(
    nodes: Sequence[Address], local: Sequence[Address], unresolved: Sequence[str], listen: Address
) -> StartupError:
    if local:
        return StartupError(
            f"several volume URLs refer to this node: {', '.join(map(str, local))}",
            next_step="give each node its own port, or its own host in --address",
        )
    return StartupError(
        f"this node (address {listen}) is not among the volume URLs: {', '.join(map(str, nodes))}",
        *(f"{host} does not resolve" for host in unresolved),
        next_step="list a name or IP address of this machine, with the port of --address",
    )


def _resolve(host: str) -> set[str]:
    try:
        return {str(each[4][0]) for each in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)}
    except (socket.gaierror, UnicodeError):
        return set()


def _is_served(addresses: set[str], listen: Address) -> bool:
    if listen.host in ANY_HOST:
        return any(map(_is_local, addresses))
    return not addresses.isdisjoint(_resolve(listen.host))


def _is_local(address: str) -> bool:
    family = socket.AF_INET6 if ip_address(address).version == 6 else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def derive_secret(access: AccessSettings) -> ClusterSecret:
    """Return the same secret on all nodes with these root keys. scrypt makes guessing the password expensive."""
    if not access.root_access_key:
        raise StartupError(
            "a cluster needs root keys, from which its nodes derive their shared secret",
            next_step="set the same MINIO_ROOT_USER and MINIO_ROOT_PASSWORD on all nodes",
        )
    password, salt = access.root_secret_key.reveal(), _SALT + access.root_access_key.encode()
    return new_secret(
        hashlib.scrypt(
            password.encode(), salt=salt, n=_SCRYPT_COST, r=8, p=1, maxmem=1 << 26, dklen=32
        )
    )


@contextmanager
def explaining_secret_errors() -> Iterator[None]:
    """Report a mismatch of derived secrets as what the operator can change: the root keys."""
    try:
        yield
    except StartupError as error:
        if not any(DIFFERENT_SECRETS in cause for cause in error.causes):
            raise
        parts = (cause.partition(DIFFERENT_SECRETS) for cause in error.causes)
        raise StartupError(
            *(start + ("have different root keys" if found else "") for start, found, _ in parts),
            next_step="set the same MINIO_ROOT_USER and MINIO_ROOT_PASSWORD on all nodes; they determine the cluster secret",
        ) from error


def store_secret(file: Path, secret: ClusterSecret, *, keep_previous: bool) -> None:
    """Write the cluster secret file. Raises `StartupError`.

    After a change of the root keys, the previous secret is needed until the node is ready: it opens the stored keys, and
    nodes that have not restarted yet still use it.
    """
    stored = read_secret_file(file) if file.exists() else ()
    secrets = tuple(dict.fromkeys((secret, *stored[-1:]))) if keep_previous else (secret,)
    if secrets == stored:
        return
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        replace_file(file, "".join(f"{each.text}\n" for each in secrets).encode())
    except OSError as error:
        raise StartupError(f"cannot write {file}: {error.strerror}") from error
