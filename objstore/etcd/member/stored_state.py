"""Reads the cluster version and the member list from the database of a stopped etcd member.

etcd reveals them only while it runs, but starting the wrong version is what must be avoided. The database is a bbolt file: a
B+ tree of buckets, whose root is named by the newer of two meta pages. The file can lag behind the WAL by a moment.
"""

from __future__ import annotations

import mmap
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from struct import error as struct_error
from typing import Final, NamedTuple

import msgspec

__all__ = ["StoredMember", "StoredState", "decode_state", "read_state"]

_PAGE: Final = Struct("=8xHH4x")
"""Flags and number of elements."""
_META: Final = Struct("=16xI4xI4xQ24xQ")
"""Magic number, page size, root page and transaction ID."""
_BRANCH: Final = Struct("=8xQ")
"""The page of a child."""
_LEAF: Final = Struct("=4xIII")
"""The distance to the key, and the sizes of key and value."""
_BUCKET: Final = Struct("=Q8x")
"""The root page. If it is 0, the only page of the bucket follows."""
_MAGIC: Final = 0xED0CDAED
_IS_BRANCH: Final = 1
_ELEMENTS_MAX: Final = 4096
_VALUE_BYTES_MAX: Final = 65_536


class StoredMember(msgspec.Struct, frozen=True):
    """An entry of the stored member list."""

    id: int
    urls: tuple[str, ...] = msgspec.field(name="peerURLs", default=())
    is_learner: bool = msgspec.field(name="isLearner", default=False)


class StoredState(NamedTuple):
    """What a member knew when it stopped."""

    cluster_version: str = ""
    """The oldest version among the members, such as `3.5.0`. It never decreases."""
    members: tuple[StoredMember, ...] = ()


def read_state(data_directory: Path) -> StoredState:
    """Return the state, or an empty one if the database is missing or damaged. Blocks."""
    try:
        with (
            (data_directory / "member" / "snap" / "db").open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data,
        ):
            return decode_state(data)
    except (OSError, ValueError):
        return StoredState()


def decode_state(data: bytes | mmap.mmap) -> StoredState:
    """Raises `ValueError` if the database is damaged."""
    try:
        first = _META.unpack_from(data)
        magic, page_bytes, root, _ = max(first, _META.unpack_from(data, first[1]), key=_age)
        if magic != _MAGIC:
            raise ValueError("not an etcd database")
        buckets = {name: start for name, start, _ in _items(data, root * page_bytes, page_bytes)}

        def values(bucket: bytes) -> dict[bytes, bytes]:
            (page,) = _BUCKET.unpack_from(data, buckets[bucket])
            offset = page * page_bytes or buckets[bucket] + _BUCKET.size
            return {key: data[start:end] for key, start, end in _items(data, offset, page_bytes)}

        members = (msgspec.json.decode(v, type=StoredMember) for v in values(b"members").values())
        return StoredState(values(b"cluster")[b"clusterVersion"].decode("ascii"), tuple(members))
    except (struct_error, KeyError, OverflowError, RecursionError, msgspec.MsgspecError) as error:
        raise ValueError("the etcd database is damaged") from error


def _age(meta: tuple[int, ...]) -> tuple[bool, int]:
    return meta[0] == _MAGIC, meta[-1]


def _items(data: bytes | mmap.mmap, root: int, page_bytes: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield each key of the tree at the offset `root`, with the start and end of its value."""
    pages, elements = [root], 0
    while pages:
        page = pages.pop()
        flags, count = _PAGE.unpack_from(data, page)
        if (elements := elements + count) > _ELEMENTS_MAX:
            raise ValueError("the etcd database has a cycle")
        for offset in range(page + _PAGE.size, page + _PAGE.size + count * _LEAF.size, _LEAF.size):
            if flags & _IS_BRANCH:
                pages.append(_BRANCH.unpack_from(data, offset)[0] * page_bytes)
                continue
            distance, key_bytes, value_bytes = _LEAF.unpack_from(data, offset)
            if key_bytes + value_bytes > _VALUE_BYTES_MAX:
                raise ValueError("the etcd database has an oversized entry")
            start = offset + distance + key_bytes
            yield data[offset + distance : start], start, start + value_bytes
