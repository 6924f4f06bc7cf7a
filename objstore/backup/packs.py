"""Incremental storage of a catalog in a backup: a sequence of chunks in immutable pack files, and a map that lists them.

A chunk that the previous backup has is not written again. Its pack is hard-linked, so each backup is self-contained. The chunk is
first compared with the bytes in that pack, so neither damage nor a hash collision reaches the new backup. A pack that is damaged
or mostly unused is not linked: the chunks that are still needed move to new packs.

`docs/formats/backup.md` describes the files. All functions block. The index of chunks is a scratch file, so memory grows only
with the number of packs.
"""

from __future__ import annotations

import errno
import os
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from itertools import chain, count
from pathlib import Path
from typing import Any, Final, NamedTuple

import xxhash

from objstore.backup.file_errors import writing
from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.sqlite.opening import open_private

__all__ = ["MAP_NAME", "PACKS_NAME", "Chunk", "read_chunks", "save_chunks"]

PACKS_NAME: Final = "catalog"
"""The folder of the map and the packs, in the backup of a drive."""
MAP_NAME: Final = "map"
PACK_BYTES: Final = 16 * MIB
_CHUNK_BYTES_MAX: Final = 64 * MIB
_OPEN_PACKS_MAX: Final = 64
_INDEX_CACHE_KIB: Final = 16 * 1024
_ENTRY: Final = struct.Struct("<IqIII")
_CRC_BYTES: Final = 4
_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL

OnDamage = Callable[[str], object]


class Chunk(NamedTuple):
    """A piece of a catalog. The label says where it belongs: a page number or a partition."""

    label: int
    data: bytes


class _Entry(NamedTuple):
    label: int
    digest: int
    pack: int
    offset: int
    size_bytes: int


_END: Final = _Entry(0, 0, 0, 0, 0)


def save_chunks(chunks: Iterable[Chunk], folder: Path, base: Path | None) -> int:
    """Create `folder` with these chunks, verify it, and return the number of bytes written. Raises `OSError` or `apsw.Error`.

    `base` is the same folder in an earlier backup. It may be damaged or incomplete.
    """
    folder.mkdir()
    draft, index = folder / "draft", folder / "index"
    with writing(folder), closing(_PackWriter(folder, base, index)) as packs:
        _write_map(draft, map(packs.put, chunks))
        packs.link_used()
        _write_map(folder / MAP_NAME, map(packs.settle, _read_map(draft, _fail)))
        for entry in _read_map(folder / MAP_NAME, _fail):
            if entry.pack >= packs.first_new:
                packs.verified(entry)
    draft.unlink()
    index.unlink()
    return packs.written_bytes + (folder / MAP_NAME).stat().st_size


def read_chunks(folder: Path, on_damage: OnDamage) -> Iterator[Chunk]:
    """Yield the chunks of a folder in their order, and report each fault.

    A damaged chunk is yielded too if it has the right size, because most of its rows may be intact.
    """
    with closing(_PackReader(lambda _: folder)) as packs:
        for entry in _read_map(folder / MAP_NAME, on_damage):
            data = packs.read(entry)
            if data is None:
                on_damage(f"{_pack_name(entry.pack)} is missing, truncated or unreadable")
                continue
            if _digest(data) != entry.digest:
                on_damage(f"{_pack_name(entry.pack)} does not match its checksums")
            yield Chunk(entry.label, data)


class _PackReader:
    def __init__(self, folder_of: Callable[[int], Path]) -> None:
        self._folder_of = folder_of
        self._open: dict[int, int] = {}

    def read(self, entry: _Entry) -> bytes | None:
        """Return the unverified bytes of a chunk, or None if they cannot be read."""
        try:
            if entry.pack not in self._open:
                if len(self._open) >= _OPEN_PACKS_MAX:
                    os.close(self._open.pop(next(iter(self._open))))
                path = self._folder_of(entry.pack) / _pack_name(entry.pack)
                self._open[entry.pack] = machine.open_file(path, os.O_RDONLY)
            data = machine.read_at(self._open[entry.pack], entry.size_bytes, entry.offset)
        except OSError:
            return None
        return data if len(data) == entry.size_bytes else None

    def close(self) -> None:
        while self._open:
            os.close(self._open.popitem()[1])


class _PackWriter:
    """The packs of a new backup. Those numbered below `first_new` are in the base."""

    def __init__(self, folder: Path, base: Path | None, index: Path) -> None:
        self._folder = folder
        self._index = open_private(index)
        self._reader = _PackReader(self._folder_of)
        self._base = base or folder
        self._used_bytes: Counter[int] = Counter()
        self._dropped: set[int] = set()
        """The packs of the base that the new backup will not link."""
        self._file = ExitStack()
        self._descriptor, self._offset = -1, PACK_BYTES
        self._pack = self.written_bytes = 0
        for name, value in (("journal_mode", "OFF"), ("synchronous", "OFF")):
            self._index.pragma(name, value)
        self._index.pragma("cache_size", -_INDEX_CACHE_KIB)
        self._execute = self._index.cursor().execute
        self._execute("BEGIN; CREATE TABLE chunks (digest INTEGER PRIMARY KEY, pack, at, size)")
        for entry in _read_map(base / MAP_NAME, lambda _: None) if base else ():
            self._remember(entry)
            self._pack = max(self._pack, entry.pack)
        self.first_new = self._pack + 1

    def close(self) -> None:
        self._file.close()
        self._reader.close()
        self._index.close()

    def put(self, chunk: Chunk) -> _Entry:
        """Find an intact copy of a chunk, or else append it to a new pack."""
        digest = _digest(chunk.data)
        row: Any = self._execute("SELECT pack, at, size FROM chunks WHERE digest=?", (digest,)).get
        if row is not None and row[0] not in self._dropped:
            entry = _Entry(chunk.label, digest, *row)
            if self._reader.read(entry) == chunk.data:
                self._used_bytes[entry.pack] += entry.size_bytes
                return entry
            if entry.pack < self.first_new:
                self._dropped.add(entry.pack)
        entry = _Entry(chunk.label, digest, *self._append(chunk.data), len(chunk.data))
        self._remember(entry)
        return entry

    def link_used(self) -> None:
        """Link each intact pack of the base that is at least half used. Call this after the last `put`."""
        for pack, used_bytes in self._used_bytes.items():
            if pack < self.first_new and pack not in self._dropped:
                self._dropped.add(pack)
                source = self._base / _pack_name(pack)
                with suppress(OSError):  # for example, the filesystem has no hard links
                    if 2 * used_bytes >= source.stat().st_size:
                        os.link(source, self._folder / source.name)
                        self._dropped.remove(pack)

    def settle(self, entry: _Entry) -> _Entry:
        """Return the final place of a chunk, after moving it if its pack is not linked."""
        if entry.pack not in self._dropped:
            return entry
        return self.put(Chunk(entry.label, self.verified(entry)))

    def verified(self, entry: _Entry) -> bytes:
        data = self._reader.read(entry)
        if data is None or _digest(data) != entry.digest:
            path = self._folder_of(entry.pack) / _pack_name(entry.pack)
            raise OSError(errno.EIO, "the file differs from what was written", str(path))
        return data

    def _folder_of(self, pack: int) -> Path:
        return self._base if pack < self.first_new else self._folder

    def _remember(self, entry: _Entry) -> None:
        self._execute("INSERT OR REPLACE INTO chunks VALUES (?,?,?,?)", entry[1:])

    def _append(self, data: bytes) -> tuple[int, int]:
        if self._offset >= PACK_BYTES:
            self._file.close()
            self._pack, self._offset = self._pack + 1, 0
            self._descriptor = _private(self._folder / _pack_name(self._pack), _NEW_FILE)
            self._file.callback(os.close, self._descriptor)
        offset, rest = self._offset, memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]
        self._offset += len(data)
        self.written_bytes += len(data)
        return self._pack, offset


def _write_map(path: Path, entries: Iterable[_Entry]) -> None:
    with open(path, "xb", opener=_private) as file:
        for number, entry in enumerate(chain(entries, [_END])):
            fields = _ENTRY.pack(*entry)
            file.write(fields + _checksum(fields, number))


def _read_map(path: Path, on_damage: OnDamage) -> Iterator[_Entry]:
    """Yield the intact entries of a map."""
    try:
        with path.open("rb") as file:
            for number in count():
                fields, checksum = file.read(_ENTRY.size), file.read(_CRC_BYTES)
                if len(checksum) < _CRC_BYTES:
                    on_damage("its map is truncated")
                    return
                entry = _Entry._make(_ENTRY.unpack(fields))
                if checksum != _checksum(fields, number) or entry.size_bytes > _CHUNK_BYTES_MAX:
                    on_damage("its map does not match its checksums")
                elif entry == _END:
                    return
                else:
                    yield entry
    except OSError as error:
        on_damage(f"its map cannot be read: {error.strerror}")


def _fail(cause: str) -> None:
    raise OSError(errno.EIO, f"the catalog differs from what was written ({cause})")


def _checksum(fields: bytes, number: int) -> bytes:
    return zlib.crc32(fields, number).to_bytes(_CRC_BYTES, "little")


def _digest(data: bytes) -> int:
    return int.from_bytes(xxhash.xxh3_64_digest(data), "big", signed=True)


def _pack_name(number: int) -> str:
    return f"{number:08}.pack"


def _private(path: str | Path, flags: int) -> int:
    return machine.open_file(path, flags, 0o600)
