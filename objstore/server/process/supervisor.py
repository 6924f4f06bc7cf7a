"""Status notifications to systemd (`Type=notify`), sent as text datagrams without a library.

A slow startup or shutdown reports progress every few seconds, so that the unit's timeout does not kill it. Without
`NOTIFY_SOCKET`, nothing is sent.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Iterator, MutableMapping
from contextlib import contextmanager, suppress
from typing import Final, Self

from objstore.operating_system import machine

__all__ = ["Supervisor"]

BEAT_S: Final = 5.0
GRACE_S: Final = 30.0
"""How long a supervisor shall wait for the next sign of life."""


class Supervisor:
    """Whoever started this process and wants to know how it is."""

    def __init__(self, address: str, *, beat_s: float = BEAT_S) -> None:
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._beat_s = beat_s
        self._is_busy = True

    @classmethod
    def from_environment(cls, environ: MutableMapping[str, str]) -> Self:
        """Return the one that is named there, and take the name out: the processes that this one starts have nothing to say."""
        address = environ.pop("NOTIFY_SOCKET", "")
        watchdog_s = int(environ.pop("WATCHDOG_USEC", "0")) / 1e6
        is_watched = environ.pop("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        return cls(
            address, beat_s=min(BEAT_S, watchdog_s / 3) if watchdog_s and is_watched else BEAT_S
        )

    def say_ready(self) -> None:
        """Tell that everything is open."""
        self._is_busy = False
        self._tell("READY=1", "STATUS=serving")

    @contextmanager
    def reloading(self) -> Iterator[None]:
        """Tell that files are read again for the length of the block."""
        self._tell("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")
        yield
        if not self._is_busy:
            self._tell("READY=1")

    def say_stopping(self, limit_s: float) -> None:
        """Tell that the end has begun, and what it may take."""
        self._is_busy = True
        self._tell(
            "STOPPING=1", "STATUS=draining in-flight requests", _more_time(limit_s + GRACE_S)
        )

    async def keep_told(self) -> None:
        """Give signs of life until cancelled."""
        while self._address:
            self._tell("WATCHDOG=1", *([_more_time(GRACE_S)] if self._is_busy else []))
            await asyncio.sleep(self._beat_s)

    def _tell(self, *lines: str) -> None:
        if not self._address:
            return
        with suppress(OSError), machine.unix_socket(socket.SOCK_DGRAM) as sender:
            sender.setblocking(False)
            sender.sendto("\n".join(lines).encode(), self._address)


def _more_time(seconds: float) -> str:
    return f"EXTEND_TIMEOUT_USEC={seconds * 1e6:.0f}"
