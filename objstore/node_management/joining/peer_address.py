"""The listening sockets for `--peer-address`, on hosts whose own name resolves late or to a loopback address."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

import structlog

from objstore.config.addresses import Address, parse_address
from objstore.config.sockets import bind
from objstore.model.startup import StartupError

__all__ = ["bind_peer_address"]

_RETRY_S: Final = 1.0
_DEBIAN_HOST: Final = "127.0.1.1"
_OWN_ADDRESS: Final = (
    "free the port, or choose another address of this machine: `serve` takes it from --peer-address, "
    "and `server` derives it from the host and port of this node's URL"
)

_log = structlog.get_logger("objstore.peers")


async def bind_peer_address(text: str, on_wait: Callable[[str], None]) -> list[socket.socket]:
    """Return listening sockets. Raises `StartupError`.

    A name is retried until it resolves to this machine, because DNS often learns of a new machine or container after its start.
    `on_wait` gets the cause after each failed attempt.
    """
    address = parse_address(text)
    while True:
        try:
            return await asyncio.to_thread(_bind, address)
        except (socket.gaierror, StartupError) as error:
            cause = _name_problem(address, error)
            if not cause:
                message = error.causes[0] if isinstance(error, StartupError) else error
                raise StartupError(f"peer_address: {message}", next_step=_OWN_ADDRESS) from error
        on_wait(
            f"waiting for {address.host}, the name in this node's peer address, which {cause}: "
            "check its spelling, DNS and /etc/hosts"
        )
        await asyncio.sleep(_RETRY_S)


def _bind(address: Address) -> list[socket.socket]:
    if _is_name(address.host) and _is_local_alias(address.host):
        # Other nodes resolve the name to an address that is unknown here. Callers still need the cluster secret.
        _log.info(
            "peer_listener_on_all_interfaces",
            cause=f"{address.host} resolves to a loopback address on this machine",
        )
        return bind(address._replace(host=""))
    return bind(address)


def _is_local_alias(name: str) -> bool:
    """Return whether the hosts file maps the machine's own name to loopback, as installers do. Raises `socket.gaierror`."""
    found = {str(each[4][0]) for each in socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM)}
    label = name.partition(".")[0]
    is_hostname = label != "localhost" and label == socket.gethostname().lower().partition(".")[0]
    return _DEBIAN_HOST in found or (is_hostname and not found.isdisjoint({"127.0.0.1", "::1"}))


def _name_problem(address: Address, error: Exception) -> str:
    """Describe a failure that a change in DNS can end. Return an empty string for any other."""
    cause = error.__cause__ if isinstance(error, StartupError) else error
    if not _is_name(address.host) or not isinstance(cause, OSError):
        return ""
    if isinstance(cause, socket.gaierror):
        return f"does not resolve ({cause.strerror})"
    is_foreign = cause.errno == errno.EADDRNOTAVAIL
    return "resolves to an address that this machine does not have" if is_foreign else ""


def _is_name(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return True
    return False
