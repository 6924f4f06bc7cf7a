"""What each kind of work costs, in seconds of one core. Only the ratios decide the shares, so they need not fit a machine."""

from __future__ import annotations

from typing import Final

from objstore.model.limits import KIB, MIB

__all__ = [
    "COMPRESSED_BYTE_S",
    "DECOMPRESSED_BYTE_S",
    "KEYS_PER_REQUEST",
    "KEY_S",
    "PARSED_BYTE_S",
    "READ_BYTE_S",
    "RECEIVED_BYTE_S",
    "REQUEST_S",
    "ROWS_PER_REQUEST",
    "ROW_S",
    "SMALL_BYTES_MAX",
    "SMALL_S_MAX",
    "WRITTEN_BYTE_S",
]

REQUEST_S: Final = 250e-6
RECEIVED_BYTE_S: Final = 1.5e-3 / MIB
"""Receiving and hashing."""
WRITTEN_BYTE_S: Final = 1e-3 / MIB
READ_BYTE_S: Final = 0.7e-3 / MIB
"""Reading, verifying and sending."""
COMPRESSED_BYTE_S: Final = 2.5e-3 / MIB
DECOMPRESSED_BYTE_S: Final = 1.4e-3 / MIB
PARSED_BYTE_S: Final = 60e-3 / MIB
ROW_S: Final = 4e-6
"""One entry of a listing."""
KEY_S: Final = 120e-6
"""One entry of a batch, such as a deleted key."""

ROWS_PER_REQUEST: Final = 100
KEYS_PER_REQUEST: Final = 10
"""So many listed entries or deleted keys count as one more request toward a rate limit."""

SMALL_BYTES_MAX: Final = 128 * KIB
"""A request with a longer body is large from its start."""
SMALL_S_MAX: Final = 1.5e-3
"""A request also becomes large when it has cost this much."""
