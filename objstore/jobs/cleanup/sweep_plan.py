"""Sweep decisions, without I/O: identifies unreferenced shards and surplus copies.

References are 64-bit hashes. Two extents with the same hash keep each other's shards. This errs on the safe side and happens
once in 2^64 pairs.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

import xxhash

from objstore.model.instant import Instant
from objstore.model.names import stamp_of
from objstore.storage import ShardId
from objstore.storage.format import DIRECTORIES_COUNT, extent_hash, parse_name

__all__ = ["HASHES_MAX", "Findings", "HashSet", "Share", "judge_names", "name_hash"]

HASHES_MAX: Final = 4_000_000
"""The most hashes that one collection holds in memory, at 8 bytes each."""

_GROUP_SHIFT: Final = 50


class HashSet:
    """A set of 64-bit hashes in an eighth of the memory of a `set`. A false match is about as rare as a hash collision."""

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        self._groups: dict[int, bytes] = {}
        self.count = 0
        for number in numbers:
            self.add(number)

    def add(self, number: int) -> None:
        group = number >> _GROUP_SHIFT
        self._groups[group] = self._groups.get(group, b"") + number.to_bytes(8, "big")
        self.count += 1

    def __contains__(self, number: object) -> bool:
        return (
            isinstance(number, int)
            and self._groups.get(number >> _GROUP_SHIFT, b"").find(number.to_bytes(8, "big")) >= 0
        )


class Share(NamedTuple):
    """One of several equal parts of the extents in a directory. A directory is divided if its references exceed the memory."""

    number: int = 0
    total: int = 1

    def has(self, extent_number: int) -> bool:
        return extent_number // DIRECTORIES_COUNT % self.total == self.number


class Findings(NamedTuple):
    """The candidates for the trash in one page of a listing."""

    unreferenced: list[ShardId]
    doubled: list[ShardId]
    """Referenced shards that another drive has too. The catalog records at most one of the copies."""


def name_hash(name: str) -> int:
    return xxhash.xxh3_64_intdigest(name.encode())


def judge_names(
    names: Iterable[str],
    referenced: Container[int],
    seen: HashSet | None,
    *,
    directory: int,
    share: Share,
    before: Instant,
) -> Findings:
    """Find the orphans and duplicates among file names. `referenced` must cover this share of this directory.

    `seen` collects the names on all drives; with None, duplicates are not sought. Recent shards are ignored, and so are other
    files, including shards that belong in another directory.
    """
    findings = Findings([], [])
    for name in names:
        shard = parse_name(name)
        if shard is None or stamp_of(shard.data_id) >= before:
            continue
        number = extent_hash(shard.data_id, shard.part)
        if number % DIRECTORIES_COUNT != directory or not share.has(number):
            continue
        if number not in referenced:
            findings.unreferenced.append(shard)
        elif seen is not None:
            if (known := name_hash(name)) in seen:
                findings.doubled.append(shard)
            elif seen.count < HASHES_MAX:
                seen.add(known)
    return findings
