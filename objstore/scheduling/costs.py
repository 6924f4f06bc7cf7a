"""The estimated cost of each kind of work, in seconds of one core.

Only the ratios decide the shares of tenants, so the values need not fit a particular machine.
"""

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
"""The fixed cost of one request, whatever it transfers."""
RECEIVED_BYTE_S: Final = 1.5e-3 / MIB
"""The cost of receiving and hashing one byte of an upload."""
WRITTEN_BYTE_S: Final = 1e-3 / MIB
"""The cost of writing one byte of an object to the drives."""
READ_BYTE_S: Final = 0.7e-3 / MIB
"""The cost of reading, verifying and sending one byte of an object."""
COMPRESSED_BYTE_S: Final = 2.5e-3 / MIB
"""The cost of compressing one byte of an object."""
DECOMPRESSED_BYTE_S: Final = 1.4e-3 / MIB
"""The cost of producing one byte of an object by decompression."""
PARSED_BYTE_S: Final = 60e-3 / MIB
"""The cost of parsing one byte of a request document, such as the XML of a batch deletion."""
ROW_S: Final = 4e-6
"""The cost of one entry of a listing."""
KEY_S: Final = 120e-6
"""The cost of one entry of a batch, such as a deleted key."""

ROWS_PER_REQUEST: Final = 100
"""This many listed entries count as one more request toward a rate limit, so that long listings cannot evade it."""
KEYS_PER_REQUEST: Final = 10
"""This many keys of a batch count as one more request toward a rate limit, for the same reason."""

SMALL_BYTES_MAX: Final = 128 * KIB
"""A request with a longer body is in its tenant's large lane from its start, so that small requests do not wait behind it."""
SMALL_S_MAX: Final = 1.5e-3
"""A request also moves to the large lane once it has cost more than this."""
