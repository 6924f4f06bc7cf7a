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
"""The two limits are far above what the buckets that are read here hold. They end the walk of a damaged tree."""


class _MetaPage(NamedTuple):
    """The fields of `_META`."""

    magic: int
    page_bytes: int
    root_page: int
    transaction: int


class _Entry(NamedTuple):
    """A key of a tree, and the offsets of its value in the file."""

    key: bytes
    start: int
    end: int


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
    """Return the cluster version and the members in an etcd database. Raises `ValueError` if it is damaged."""
    try:
        meta = _current_meta_page(data)
        root = meta.root_page * meta.page_bytes
        bucket_offsets = {entry.key: entry.start for entry in _entries(data, root, meta.page_bytes)}
        member_items = _read_bucket(data, bucket_offsets[b"members"], meta.page_bytes)
        cluster_items = _read_bucket(data, bucket_offsets[b"cluster"], meta.page_bytes)
        cluster_version = cluster_items[b"clusterVersion"].decode("ascii")
        members = [msgspec.json.decode(value, type=StoredMember) for value in member_items.values()]
        return StoredState(cluster_version, tuple(members))
    except (struct_error, KeyError, OverflowError, RecursionError, msgspec.MsgspecError) as error:
        raise ValueError("the etcd database is damaged") from error


def _current_meta_page(data: bytes | mmap.mmap) -> _MetaPage:
    """Return the valid meta page with the later transaction. Raises `ValueError` if neither of the two is valid."""
    first = _MetaPage(*_META.unpack_from(data))
    second = _MetaPage(*_META.unpack_from(data, first.page_bytes))
    valid = [meta for meta in (first, second) if meta.magic == _MAGIC]
    if not valid:
        raise ValueError("not an etcd database")
    return max(valid, key=lambda meta: meta.transaction)


def _read_bucket(data: bytes | mmap.mmap, offset: int, page_bytes: int) -> dict[bytes, bytes]:
    """Return the keys and values of the bucket whose header is at `offset`."""
    (root_page,) = _BUCKET.unpack_from(data, offset)
    root = root_page * page_bytes
    if root == 0:  # A small bucket has its only page right after its header.
        root = offset + _BUCKET.size
    return {entry.key: data[entry.start : entry.end] for entry in _entries(data, root, page_bytes)}


def _entries(data: bytes | mmap.mmap, root: int, page_bytes: int) -> Iterator[_Entry]:
    """Yield each key of the tree at the offset `root`, with the start and end of its value."""
    pages = [root]
    elements = 0
    while pages:
        page = pages.pop()
        flags, count = _PAGE.unpack_from(data, page)
        elements += count
        if elements > _ELEMENTS_MAX:
            raise ValueError("the etcd database has a cycle")
        for index in range(count):
            offset = page + _PAGE.size + index * _LEAF.size  # Branch elements have the same size.
            if flags & _IS_BRANCH:
                (child_page,) = _BRANCH.unpack_from(data, offset)
                pages.append(child_page * page_bytes)
                continue
            distance, key_bytes, value_bytes = _LEAF.unpack_from(data, offset)
            if key_bytes + value_bytes > _VALUE_BYTES_MAX:
                raise ValueError("the etcd database has an oversized entry")
            start = offset + distance + key_bytes
            yield _Entry(key=data[offset + distance : start], start=start, end=start + value_bytes)
