"""What the connections of one listener share: their limits, and the memory of their buffers."""

from __future__ import annotations

import sys
from time import monotonic
from typing import Final

from objstore.clock import SystemClock
from objstore.config.settings import ListenSettings
from objstore.model.limits import KIB
from objstore.server.http.head import HeadDate
from objstore.server.http.proxies import TrustedProxies

__all__ = ["COUNTED_BYTES_MIN", "ConnectionLimits", "ConnectionMemory"]

COUNTED_BYTES_MIN: Final = 16 * KIB
"""Fewer buffered bytes count as a part of the connection."""
_PLAIN_BYTES: Final = 24 * KIB
_TLS_BYTES: Final = 64 * KIB
_TLS_READ_BYTES_MAX: Final = 256 * KIB
_TLS_READ_COPIES: Final = 2.5
_TLS_WRITE_COPIES: Final = 1.5
_CROWDED_SHARE: Final = 0.7
_CROWDED_CONNECTIONS_SHARE: Final = 0.95


class ConnectionLimits:
    """The bounds of all connections, the rendered date and the time of the last sweep."""

    __slots__ = (
        "buffer_bytes", "buffer_bytes_max", "connections_max", "date", "head_s", "idle_s", "now_s", "proxies", "stall_s",
        "surplus",
    )  # fmt: skip

    def __init__(self, settings: ListenSettings, buffer_bytes_max: int = sys.maxsize) -> None:
        self.connections_max = settings.connections_max
        self.buffer_bytes_max = buffer_bytes_max
        self.buffer_bytes = 0
        self.surplus: dict[object, None] = {}
        """The connections above the limit, oldest first. They get a response only to a health probe."""
        self.idle_s = settings.idle_timeout_s
        self.head_s = settings.head_timeout_s
        self.stall_s = settings.stall_timeout_s
        self.proxies = TrustedProxies(settings.trusted_proxies)
        self.date = HeadDate(SystemClock())
        self.now_s = monotonic()

    def tick(self) -> float:
        """Take the time for the coming second; deadlines are that exact."""
        self.now_s = monotonic()
        return self.now_s

    @property
    def is_short_of_memory(self) -> bool:
        return self.buffer_bytes > _CROWDED_SHARE * self.buffer_bytes_max

    @property
    def is_out_of_memory(self) -> bool:
        return self.buffer_bytes > self.buffer_bytes_max

    def is_short_of_connections(self, requests_count: int) -> bool:
        return requests_count > _CROWDED_CONNECTIONS_SHARE * self.connections_max


class ConnectionMemory:
    """Estimates the memory of one connection, and counts it in the limits.

    The TLS layer never shrinks its buffers, so a connection keeps what its longest read and its longest write needed.
    """

    __slots__ = ("_base", "_is_tls", "_limits", "_read", "_written", "size")

    def __init__(self, limits: ConnectionLimits, *, is_tls: bool) -> None:
        self._limits = limits
        self._is_tls = is_tls
        self._base = _TLS_BYTES if is_tls else _PLAIN_BYTES
        self._read = self._written = self.size = 0
        self.count()

    @property
    def is_large(self) -> bool:
        """Whether the connection has more than an idle one that has never transferred much."""
        return self.size > self._base + COUNTED_BYTES_MIN

    def count(self, body_bytes: int = 0, *, read_bytes: int = 0, written_bytes: int = 0) -> bool:
        """Record the buffered bytes of a request body, and the size of a read or write. Return whether the estimate grew."""
        if self._is_tls:
            self._read = max(self._read, min(read_bytes, _TLS_READ_BYTES_MAX))
            self._written = max(self._written, written_bytes)
        kept = int(_TLS_READ_COPIES * self._read + _TLS_WRITE_COPIES * self._written)
        before, self.size = self.size, self._base + kept + body_bytes
        self._limits.buffer_bytes += self.size - before
        return self.size > before

    def release(self) -> None:
        self._limits.buffer_bytes -= self.size
        self._base = self._read = self._written = self.size = 0
        self._is_tls = False
