"""Socket options, Unix domain sockets, and waiting for descriptors without an event loop."""

from __future__ import annotations

import ctypes
import select
import socket
import struct
import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from time import sleep
from typing import Any, Final

from objstore.operating_system.machine.platforms import unsupported

if sys.platform != "win32":
    import fcntl
    import termios

__all__ = [
    "ATOMIC_PIPE_BYTES",
    "detect_dead_peer",
    "end_tls_input",
    "full_segments",
    "has_hung_up",
    "ignore_closed_connections",
    "limit_unsent_bytes",
    "peek",
    "peer_user_id",
    "prefer_second_listener",
    "receive_descriptors",
    "send_descriptors",
    "unacknowledged_bytes",
    "unix_socket",
    "wait_readable",
    "wait_writable",
]

_TCP_NOTSENT_LOWAT: Final = {"linux": 25, "darwin": 0x201}.get(sys.platform)
"""A Python that was built against an old C library has no name for this option."""

ATOMIC_PIPE_BYTES: Final[int] = getattr(select, "PIPE_BUF", 512)
"""The largest write to a pipe that is not interleaved with those of other processes."""
_KEEP_ALIVE: Final = {"TCP_KEEPIDLE": 10, "TCP_KEEPALIVE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""macOS has the second name for the first option."""
_SO_ATTACH_REUSEPORT_CBPF: Final = 51
_BPF_RETURN: Final = 6
_PEER: Final = struct.Struct("iII")
"""The process, user and group IDs of a socket's peer."""


def ignore_closed_connections(listener: socket.socket) -> None:
    """Let a socket bind a port that closed connections still occupy.

    Windows does that by default. There, `SO_REUSEADDR` would let two servers listen on one port.
    """
    if sys.platform != "win32":
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def detect_dead_peer(connected: socket.socket) -> None:
    """Turn on TCP keepalive, so that an idle connection to a dead host fails within 30 seconds."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEP_ALIVE.items():
        if hasattr(socket, name):
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def prefer_second_listener(host: str, port: int) -> bool:
    """Give all connections to the next socket that listens beside the only one on a port. False if that lacks `SO_REUSEPORT`.

    The rule stays with the port's listeners, and has no effect while there is only one. It needs no privilege.
    """
    # As in Go, a wildcard means both IP versions. A socket of another kind would not join the same group.
    is_dual = host in {"0.0.0.0", "::"} and socket.has_dualstack_ipv6()  # noqa: S104 - a comparison
    address = ("::" if is_dual else host, port)
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    code = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, 1))
    program = struct.pack("HP", 1, ctypes.addressof(code))
    try:
        with socket.create_server(
            address, family=family, reuse_port=True, dualstack_ipv6=is_dual
        ) as end:
            end.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, program)
    except OSError:
        return False
    return True


@contextmanager
def full_segments(connected: socket.socket) -> Iterator[None]:
    """Combine the writes of a block into full TCP segments. TLS writes 16 KiB at a time, and each write would wake the peer."""
    cork = getattr(socket, "TCP_CORK", None)
    if cork is not None:
        connected.setsockopt(socket.IPPROTO_TCP, cork, 1)
    yield
    if cork is not None:
        connected.setsockopt(socket.IPPROTO_TCP, cork, 0)


def unacknowledged_bytes(descriptor: int) -> int:
    """Return the length of a TCP socket's send queue in the kernel, or 0 if the system does not report it."""
    if sys.platform == "win32":
        return 0
    try:
        count = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))  # SIOCOUTQ on Linux
    except (OSError, ValueError):
        return 0
    return int.from_bytes(count, sys.byteorder)


def has_hung_up(descriptor: int) -> bool:
    """Return whether the peer has closed or reset a connection, even if its bytes have not all been read."""
    if sys.platform == "win32":
        return False
    poll = select.poll()
    poll.register(descriptor, getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


def limit_unsent_bytes(connected: socket.socket, size_bytes: int) -> None:
    """Bound the bytes that the kernel queues for a slow peer, without bounding those in flight to a distant one."""
    if _TCP_NOTSENT_LOWAT is not None:
        with suppress(OSError):
            connected.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, size_bytes)


def end_tls_input(transport: Any) -> None:
    """Make the TLS layer of an asyncio transport close its TCP transport, which still sends its own buffer."""
    connected = transport.get_extra_info("socket")
    if connected is None:
        return
    if sys.platform == "win32":  # There, a shutdown does not make the socket readable.
        transport._ssl_protocol._transport.close()  # noqa: SLF001 - asyncio has no public way
        return
    with suppress(OSError), connected.dup() as duplicate:  # uvloop's has no shutdown
        duplicate.shutdown(socket.SHUT_RD)


def peek(connected: socket.socket, size_bytes: int) -> bytes:
    """Return received bytes without consuming them. Raises `BlockingIOError` if there are none."""
    if sys.platform == "win32":
        raise unsupported()
    return connected.recv(size_bytes, socket.MSG_PEEK | socket.MSG_DONTWAIT)


def wait_readable(sockets: Collection[int], timeout_s: float) -> list[int]:
    """Return the sockets that are readable or closed, as soon as there is one."""
    if sys.platform == "win32":
        if sockets:
            return select.select(sockets, (), (), timeout_s)[0]
        sleep(timeout_s)
        return []
    poll = select.poll()  # `select.select` rejects descriptors from 1,024 on.
    for descriptor in sockets:
        poll.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poll.poll(timeout_s * 1000)]


def wait_writable(descriptor: int, timeout_ms: int) -> bool:
    """Return whether a pipe or terminal accepts data or is closed. Windows cannot tell, so a write may block there."""
    if sys.platform == "win32":
        return True
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    return bool(poll.poll(timeout_ms))


def unix_socket(kind: int = socket.SOCK_STREAM) -> socket.socket:
    """Create a Unix domain socket. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    return socket.socket(socket.AF_UNIX, kind)


def peer_user_id(connected: socket.socket) -> int:
    """Return the user at the other end of a Unix domain socket. Only Linux can. Raises `OSError`."""
    if sys.platform != "linux":
        raise unsupported()
    _, user, _ = _PEER.unpack(
        connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size)
    )
    return int(user)


def send_descriptors(connected: socket.socket, data: bytes, descriptors: Sequence[int]) -> int:
    """Pass descriptors over a Unix domain socket. Return the number of bytes sent. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    return socket.send_fds(connected, [data], descriptors)


def receive_descriptors(
    connected: socket.socket, size_bytes: int, count: int
) -> tuple[bytes, list[int], int]:
    """Return the data, the descriptors and the flags of a message from `send_descriptors`. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    return socket.recv_fds(connected, size_bytes, count)[:3]
