"""Listening sockets for a configured address."""

from __future__ import annotations

import errno
import socket
from typing import Any

from objstore.config.addresses import Address
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["BACKLOG", "bind"]

_OTHER_ADDRESS = "use an address of this machine, such as --address 127.0.0.1:9000, or 0.0.0.0:9000 for all of them"
_NEXT_STEPS = {
    errno.EADDRINUSE: "stop the process that uses the port, or choose another with --address HOST:PORT",
    errno.EACCES: "ports below 1024 require root: choose another with --address HOST:PORT, and forward to it with a proxy or "
    "a container port mapping such as `-p 443:9000`",
}
_NO_IPV6 = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)
"""Where the machine has none, and names lead to addresses of it all the same, as `localhost` does in containers."""
_ALL_HOSTS = ("", "::")
"""Both mean all addresses of both families, as most servers take them."""
BACKLOG = 2048


def bind(address: Address) -> list[socket.socket]:
    """Return sockets that listen: one for each address of the host, all on one port.

    Only listening reserves a port: two servers that start at the same time can both bind it. Raises `StartupError` if the address
    is in use or does not belong to this machine.
    """
    try:
        found = socket.getaddrinfo(
            None if address.host in _ALL_HOSTS else address.host,
            address.port,
            type=socket.SOCK_STREAM,
            flags=socket.AI_PASSIVE,
        )
    except socket.gaierror as error:
        raise StartupError(
            f"cannot resolve the host of {address}: {error.strerror}", next_step=_OTHER_ADDRESS
        ) from error
    bound: list[socket.socket] = []
    missing: OSError | None = None
    try:
        for family, _, _, _, where in dict.fromkeys(found):
            port = bound[0].getsockname()[1] if bound else address.port
            try:
                bound.append(_bind_one(family, (where[0], port, *where[2:])))
            except OSError as error:
                if family != socket.AF_INET6 or error.errno not in _NO_IPV6:
                    raise
                missing = error
        if missing is not None and not bound:
            raise missing
    except OSError as error:
        for opened in bound:
            opened.close()
        raise StartupError(
            f"cannot listen on {address}: {_explain(error)}",
            next_step=_NEXT_STEPS.get(error.errno or 0, _OTHER_ADDRESS),
        ) from error
    return bound


def _bind_one(family: int, where: tuple[Any, ...]) -> socket.socket:
    opened = socket.socket(family, socket.SOCK_STREAM)
    try:
        machine.ignore_closed_connections(opened)
        if family == socket.AF_INET6:
            opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        opened.setblocking(False)
        opened.bind(where)
        opened.listen(BACKLOG)
    except OSError:
        opened.close()
        raise
    return opened


def _explain(error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return "address already in use"  # Windows has no plain words for it.
    return (error.strerror or str(error)).lower()
