"""CRC-32C and CRC-64/NVME, and the combination of CRCs.

anycrc is always installed. awscrt is three times as fast and releases the GIL, so it is used where it is installed. It is only
in the extra `speed`, because its presence changes how boto3 signs and uploads.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final, TypeAlias

from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.runtime.lazy_imports import anycrc, awscrt_checksums

__all__ = ["CrcFunction", "combine", "crc32c", "crc64nvme", "load_crc_library"]

CrcFunction: TypeAlias = Callable[[Any, int], int]
"""Given more data and the CRC of the data before it, returns the CRC of both."""

_MODELS: Final = {
    ChecksumAlgorithm.CRC32: "CRC32-ISO-HDLC",
    ChecksumAlgorithm.CRC32C: "CRC32-ISCSI",
    ChecksumAlgorithm.CRC64NVME: "CRC64-NVME",
}


def crc32c(data: Any, crc: int = 0) -> int:
    return _fastest("CRC32C")(data, crc)


def crc64nvme(data: Any, crc: int = 0) -> int:
    return _fastest("CRC64NVME")(data, crc)


def combine(algorithm: ChecksumAlgorithm, first: int, second: int, second_bytes: int) -> int:
    """Return the CRC of two consecutive pieces from the CRC of each."""
    return int(anycrc.Model(_MODELS[algorithm]).combine(first, second, second_bytes))


def load_crc_library() -> None:
    """Import the library now, so that no request waits for it. This call blocks."""
    _fastest("CRC64NVME")


@cache
def _fastest(name: str) -> CrcFunction:
    function: CrcFunction
    try:
        function = getattr(awscrt_checksums, name.lower())
    except (ImportError, AttributeError):  # Older releases of awscrt lack CRC-64/NVME.
        function = anycrc.Model(_MODELS[ChecksumAlgorithm[name]]).calc
    return function
