"""A two-way channel to a child process, which gets its end as standard input. It closes however either process exits.

It is a pair of sockets, or a named pipe on Windows, where a socket cannot reliably be inherited.
"""

from __future__ import annotations

import os
import socket
import sys
from typing import Protocol

if sys.platform == "win32":
    from objstore.operating_system.machine import windows


__all__ = ["Channel", "channel_from_parent", "open_channel"]


class Channel(Protocol):
    """The methods of a socket that a channel has."""

    def sendall(self, data: bytes, /) -> None: ...

    def recv(self, size_bytes: int, /) -> bytes: ...

    def settimeout(self, timeout_s: float | None, /) -> None: ...

    def close(self) -> None: ...


def open_channel() -> tuple[Channel, int]:
    """Return this process's end and the descriptor for the child, which the caller must close."""
    if sys.platform == "win32":
        return windows.open_pipe()
    ours, theirs = socket.socketpair()
    return ours, theirs.detach()


def channel_from_parent() -> Channel:
    """Take over the channel on standard input, so that no child of this process inherits it."""
    channel: Channel
    if sys.platform == "win32":
        channel = windows.PipeEnd.of(0)
    else:
        channel = socket.socket(fileno=os.dup(0))
    channel.settimeout(None)
    nowhere = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nowhere, 0)
    os.close(nowhere)
    return channel
