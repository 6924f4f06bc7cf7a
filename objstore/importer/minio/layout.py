"""The interface of MinIO's two layouts, erasure sets and plain files, and the records that they return."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple, Protocol

import msgspec

__all__ = [
    "INTERNAL",
    "Finding",
    "Layout",
    "Part",
    "Record",
    "bucket_directories",
    "split_metadata",
]

INTERNAL: Final = "x-minio-internal-"
_BUCKET: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:-]{1,61}[A-Za-z0-9]")


class Part(NamedTuple):
    """A part, or with the number 0 an object without a list of parts. `actual_size` is reliable only under compression."""

    number: int
    stored_size: int
    actual_size: int


class StoredBytes(Protocol):
    """The bytes of a version after compression and encryption."""

    has_hashes: bool
    """Whether `checks_hashes` verifies anything."""

    def read(self, part: Part, *, checks_hashes: bool) -> Iterator[bytes]: ...


class Record(msgspec.Struct):
    """A version as MinIO stored it. Metadata names are in lower case, and a delete marker has no `data`."""

    version_id: str
    mtime_ns: int
    user: dict[str, str]
    system: dict[str, bytes]
    parts: list[Part]
    data: StoredBytes | None


class Finding(NamedTuple):
    """A key, version or directory that cannot be read, or else a warning about it."""

    key: bytes
    reason: str
    version_id: str = ""
    is_failure: bool = True


class Layout(Protocol):
    """An erasure set, or a directory of plain files. All methods block."""

    def buckets(self) -> dict[str, bool]:
        """Return the names of the bucket directories, and for each whether it is more than a leftover."""
        ...

    def keys(self, bucket: str, prefix: bytes) -> Iterator[bytes | Finding]:
        """Yield the keys below a directory that may have versions, in any order."""
        ...

    def versions(self, bucket: str, key: bytes) -> Iterator[Record | Finding]: ...


def bucket_directories(drive: Path) -> list[str]:
    """Raises `OSError`."""
    named = (path for path in drive.iterdir() if _BUCKET.fullmatch(path.name))
    return [path.name for path in named if path.is_dir()]


def split_metadata(stored: Mapping[str, str]) -> tuple[dict[str, str], dict[str, bytes]]:
    """Return the client's and the internal metadata. If a name has two spellings, MinIO wrote the lower-case one last."""
    user = {name.lower(): stored[name] for name in sorted(stored)}
    internal = [name for name in user if name.startswith(INTERNAL)]
    return user, {name: user.pop(name).encode(errors="replace") for name in internal}
