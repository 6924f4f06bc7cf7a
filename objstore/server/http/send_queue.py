"""Send buffer limits: the response bytes that a connection may queue before the application has to wait.

Slow clients keep their queues full, so a connection gets a smaller limit the more connections are already open. Instead of 1 MiB
each, 128 connections hold 128 MiB in total, and 4,096 hold about 600 MiB.
"""

from __future__ import annotations

from typing import Final

from objstore.model.limits import KIB, MIB

__all__ = ["TLS_WRITE_BYTES_MAX", "queue_bytes"]

QUEUE_BYTES_MAX: Final = 1 * MIB
"""One piece of a block, so that reading and sending overlap."""
QUEUE_BYTES_MIN: Final = 64 * KIB
TLS_WRITE_BYTES_MAX: Final = 256 * KIB
"""Bytes that are encrypted at once. The TLS layer copies them three times, which is cheap while they fit in the L2 cache."""
_SHARED_BYTES: Final = 128 * MIB


def queue_bytes(connections_count: int) -> int:
    """Return how long the queue of a connection may become that finds so many others."""
    share = _SHARED_BYTES // (connections_count + 1)
    return max(QUEUE_BYTES_MIN, min(QUEUE_BYTES_MAX, share))
