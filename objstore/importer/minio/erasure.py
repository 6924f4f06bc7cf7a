"""One erasure set: the buckets and versions on which a quorum of its drives agree. A single drive is a set of one.

MinIO acknowledges a change on more than half of the drives, so fewer than half can be stale. A state therefore counts if at least
half of the drives have it. A missing drive or a damaged file counts for no state.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import filterfalse
from operator import attrgetter
from pathlib import Path
from typing import Final
from uuid import UUID

import msgspec

from objstore.importer.minio import xlmeta
from objstore.importer.minio.drives import Drive
from objstore.importer.minio.files import (
    ABSENT,
    APPLE_DOUBLE,
    File,
    Found,
    in_system_entry,
    load,
    walk,
)
from objstore.importer.minio.layout import (
    INTERNAL,
    Finding,
    Part,
    Record,
    bucket_directories,
    split_metadata,
)
from objstore.importer.minio.shards import PartReader, Shard
from objstore.importer.records import NULL, DamageError, ItemError
from objstore.model.objects import Scheme

__all__ = ["ErasureSet"]

_INLINE, _FREE, _PURGE = (INTERNAL + one for one in ("inline-data", "free-version", "purgestatus"))
_FOLDER: Final = b"__XLDIR__"
_PART_FILE: Final = re.compile(rb"(.+)/(?:[0-9a-f-]{36}|legacy)/part\.[0-9]+", re.DOTALL)
_WRITE: Final = attrgetter("mtime_ns", "data_dir", "k", "stored_sizes")
"""What distinguishes two writes of one version ID."""
_RESTORE: Final = "add any missing drive, or restore it from a backup"


class _MetaFile(msgspec.Struct):
    content: bytes | File
    meta: xlmeta.XlMeta
    _offsets: dict[bytes, int] | None = None

    def inline_offsets(self) -> dict[bytes, int]:
        if self._offsets is None:
            with suppress(OSError):
                self._offsets = xlmeta.inline_offsets(self.content, self.meta)
        return self._offsets or {}


class _Copy(msgspec.Struct):
    """One drive's description of a version."""

    drive: Drive
    entry: xlmeta.Entry[str]
    file: _MetaFile


class ErasureSet:
    """Implements `Layout` with the available drives of a set of `size`."""

    def __init__(self, drives: list[Drive], size: int) -> None:
        self.drives, self.size = sorted(drives, key=lambda drive: drive.position), size
        self._quorum = (size + 1) // 2
        self._spare = sum(not drive.is_healing for drive in drives) - self._quorum

    @property
    def has_quorum(self) -> bool:
        return self._spare >= 0

    def buckets(self) -> dict[str, bool]:
        counts, complete = Counter[str](), list[set[str]]()
        for drive in self.drives:
            try:
                names = set(bucket_directories(drive.path))
            except OSError:
                self._spare -= not drive.is_healing
                continue
            counts.update(names)
            complete += [] if drive.is_healing else [names]
        return {
            name: count >= self._quorum or sum(name not in one for one in complete) < self._quorum
            for name, count in counts.items()
        }

    def keys(self, bucket: str, prefix: bytes) -> Iterator[bytes | Finding]:
        roots = [drive.root + bucket.encode() + b"/" for drive in self.drives]
        last_orphan = b""
        for path, found in walk(roots, prefix, max(self._spare, 0)):
            folder, _, name = path.rpartition(b"/")
            if isinstance(found, OSError):
                yield Finding(path, f"the directory cannot be read ({found.strerror})")
            elif folder and name == b"xl.meta" and not _is_sidecar(roots, path):
                yield folder.removesuffix(_FOLDER) + b"/" if folder.endswith(_FOLDER) else folder
            elif folder and name == b"xl.json":
                yield Finding(folder, xlmeta.LEGACY)
            elif part := _PART_FILE.fullmatch(path):
                is_orphan = not any(os.path.lexists(one + part[1] + b"/xl.meta") for one in roots)
                if is_orphan and part[1] != last_orphan:
                    yield (last_orphan := part[1])
            elif found is Found.LINK:
                yield Finding(path, "it is a symbolic link; put its target in its place")
            elif found is Found.FILE and name != b"xl.meta.bkp" and not in_system_entry(path):
                reason = "skipped: it is an ordinary file, which MinIO did not serve"
                yield Finding(path, reason, is_failure=False)

    def versions(self, bucket: str, key: bytes) -> Iterator[Record | Finding]:
        folder = b"%b/%b/" % (bucket.encode(), key[:-1] + _FOLDER if key[-1:] == b"/" else key)
        copies, readable, cause = self._read(folder)
        if cause and self._is_lost(folder, readable):
            yield Finding(key, cause)
        elif cause and not copies:
            yield Finding(key, f"skipped: most drives do not have it, and {cause}", "", False)
        elif copies:
            for found in copies.values():
                yield from self._decide(key, folder, found, readable)
        elif count := sum(_has_only_data(drive.root + folder) for drive in self.drives):
            reason = "it has data files but no xl.meta; restore it from a backup, or move its directory away if it was deleted"
            yield Finding(key, reason, is_failure=count >= self._quorum)

    def _is_lost(self, folder: bytes, readable: list[Drive]) -> bool:
        """Return whether too few drives can tell the key's state, or a quorum has the key but too few of its files are intact."""
        holders = {one for one in self.drives if os.path.lexists(one.root + folder + b"xl.meta")}
        intact = len(holders.intersection(readable))
        return len(readable) < self._quorum or intact < self._quorum <= len(holders)

    def _read(self, folder: bytes) -> tuple[dict[bytes, list[_Copy]], list[Drive], str]:
        """Return the copies by version ID, the drives whose file is intact or absent, and the error of another drive."""
        copies: dict[bytes, list[_Copy]] = {}
        readable, cause = [], ""
        for drive in self.drives:
            try:
                content = load(drive.root + folder + b"xl.meta")
                file = _MetaFile(content, xlmeta.parse(content))
            except OSError as error:
                if error.errno not in ABSENT:
                    cause = f"its xl.meta on {drive.path} cannot be read ({error.strerror})"
                    continue
            except ItemError as error:
                cause = f"{error}; {_RESTORE}" if isinstance(error, DamageError) else str(error)
                continue
            else:
                for entry in filterfalse(_is_deleted, file.meta.entries):
                    found = copies.setdefault(entry.id, [])
                    if not found or found[-1].drive is not drive:  # A drive has one vote.
                        found.append(_Copy(drive, entry, file))
            readable.append(drive)
        return copies, readable, cause

    def _decide(
        self, key: bytes, folder: bytes, copies: list[_Copy], readable: list[Drive]
    ) -> Iterator[Record | Finding]:
        version_id = str(UUID(bytes=copies[0].entry.id)) if any(copies[0].entry.id) else NULL
        chosen = _ranked(copies, _WRITE)[0]
        share = f"only {len(chosen)} of {self.size} drives have this version"
        lacking = set(readable).difference([copy.drive for copy in copies])
        is_denied = sum(_denies(drive, folder) for drive in lacking) >= self._quorum
        if len(chosen) < self._quorum:
            leftover = f"skipped: {share}, so it was deleted or never acknowledged"
            reason = leftover if is_denied else f"{share}; {_RESTORE}"
            yield Finding(key, reason, version_id, is_failure=not is_denied)
            return
        if is_denied or len(copies) == 2 * len(chosen):
            reason = f"{share}; it is imported, but the other drives disagree"
            yield Finding(key, reason, version_id, is_failure=False)
        # Tags and locks change in place, so a stale drive can still have a valid shard.
        best, *others = _ranked(chosen, attrgetter("user"))
        entry = best[0].entry
        if others and len(others[0]) == len(best):
            reason = "equally many drives have different metadata for it; leave out a stale drive"
            yield Finding(key, reason, version_id)
        elif sum(entry.stored_sizes) != entry.stored_size:
            yield Finding(key, f"its parts do not add up; {xlmeta.START_MINIO}", version_id)
        else:
            data = _Shards(self.drives, folder, version_id, chosen) if entry.k else None
            yield _record(version_id, entry, data)


class _Shards:
    """Implements `StoredBytes`."""

    has_hashes = True

    def __init__(
        self, drives: list[Drive], folder: bytes, version_id: str, copies: list[_Copy]
    ) -> None:
        self._drives, self._folder, self._copies = drives, folder, copies
        self._name = version_id.encode()

    def read(self, part: Part, *, checks_hashes: bool) -> Iterator[bytes]:
        entry = self._copies[0].entry
        scheme, data_dir = Scheme(entry.k, entry.m), str(UUID(bytes=entry.data_dir)).encode()
        path = b"%b%b/part.%d" % (self._folder, data_dir, part.number)
        inline: dict[Drive, Shard] = {}
        for copy in self._copies:
            offsets = copy.file.inline_offsets()
            offset = offsets.get(self._name) or offsets.get(data_dir)
            # Old releases set no flag, and an overwrite can leave the previous inline shard behind.
            is_flagged = _INLINE in (copy.entry.system or ())
            if offset and (is_flagged or not os.path.lexists(copy.drive.root + path)):
                inline[copy.drive] = Shard(copy.drive, copy.file.content, offset)
        numbers, width = dict(enumerate(entry.distribution)), scheme.width
        shards = {  # A drive whose xl.meta is damaged can still have its part file.
            numbers[drive.position] - 1: inline.get(drive) or Shard(drive, File(drive.root + path))
            for drive in self._drives
            if 0 < numbers.get(drive.position, 0) <= width
        }
        reader = PartReader(self._folder[:-1], scheme, shards)
        return reader.read(part.stored_size, entry.block_bytes, checks_hashes=checks_hashes)


def _ranked(copies: list[_Copy], state: Callable[[xlmeta.Entry[str]], object]) -> list[list[_Copy]]:
    """Group copies by a state. The largest group comes first, and among equally large ones the newest."""
    states = [state(copy.entry) for copy in copies]
    if states.count(states[0]) == len(states):
        return [copies]
    groups: dict[int, list[_Copy]] = {}
    for copy, own in zip(copies, states, strict=True):
        groups.setdefault(states.index(own), []).append(copy)
    return sorted(groups.values(), key=lambda group: (-len(group), -group[0].entry.mtime_ns))


def _is_sidecar(roots: list[bytes], path: bytes) -> bool:
    """Netatalk describes each file in one of the same name. An object can have that key too."""
    if path.endswith(b"/.AppleDouble/xl.meta"):
        for root in roots:
            with suppress(OSError):
                return File(root + path)[0:4] == APPLE_DOUBLE
    return False


def _denies(drive: Drive, folder: bytes) -> bool:
    """Return whether a drive lacks a version in the way that a deletion leaves, and not because it has lost files."""
    has_bucket = os.path.lexists(drive.root + folder.partition(b"/")[0])
    return has_bucket and not (drive.is_healing or _has_only_data(drive.root + folder))


def _has_only_data(folder: bytes) -> bool:
    if not os.access(folder, os.F_OK) or os.path.lexists(folder + b"xl.meta"):
        return False
    with suppress(OSError):
        return any(path.is_file() for path in Path(os.fsdecode(folder)).glob("*-*/part.*"))
    return False


def _is_deleted(entry: xlmeta.Entry[str]) -> bool:
    """An entry stays until MinIO has also deleted the version in a remote tier, or at a replication destination."""
    system = entry.system or {}
    purge = system.get(_PURGE) or system.get("purgestatus")
    return _FREE in system or bool(purge and (b"PENDING" in purge or b"FAILED" in purge))


def _record(version_id: str, entry: xlmeta.Entry[str], data: _Shards | None) -> Record:
    user, system = split_metadata(entry.user or {})
    system.update({name.lower(): value or b"" for name, value in (entry.system or {}).items()})
    sizes = entry.stored_sizes
    parts = list(map(Part, entry.part_numbers, sizes, entry.actual_sizes or sizes))
    return Record(version_id, entry.mtime_ns, user, system, parts or [Part(0, 0, 0)], data)
