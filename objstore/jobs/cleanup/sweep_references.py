"""The references that a sweep has collected, in one scratch file for each fan-out directory (`docs/formats/sweep.md`).

Hashes gather in memory, and `save` appends them to the files. It then replaces a checkpoint with the position of the catalog walk
and the length and checksum of each file. Nothing is synced: a file is verified before any of its hashes is used, so a power
failure or other damage costs a new walk and never a shard.

If the files cannot be written, the hashes stay in memory, and `shrink` gives up directories. Those need another walk.
"""

from __future__ import annotations

import errno
import os
import shutil
import struct
import weakref
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from objstore.jobs.cleanup.sweep_plan import HashSet, Share, name_hash
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.reference_scan import ScanProgress
from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.instant import Instant
from objstore.model.limits import MIB
from objstore.model.names import PartitionId, stamp_of
from objstore.model.objects import Extent
from objstore.model.versioned import RecordCodec
from objstore.operating_system import machine
from objstore.operating_system.free_space import space_of
from objstore.storage import ShardId
from objstore.storage.format import DIRECTORIES_COUNT, extent_hash
from objstore.storage.layout import SWEEP_NAME
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["CatalogPosition", "References", "SweepScratch"]

_DOUBLED: Final = DIRECTORIES_COUNT
"""The number of the file for shards that are on several drives. It has the hashes of their names and of their extents."""
_HASH: Final = struct.Struct(">Q")
_CHECKPOINT_NAME: Final = "checkpoint"
_FREE_BYTES_MIN: Final = 32 * MIB
"""The files leave this much space free, plus as much as they take, so that a full drive can still record deletes."""


class CatalogPosition(msgspec.Struct, array_like=True):
    """The position of a scan of the references of all partitions."""

    partition: int = 0
    after: tuple[object, ...] = ()
    """Release 0.5.0 reads the partitions in order. It has only these two fields, and continues from them."""
    scan: ScanProgress | None = None

    @property
    def progress(self) -> ScanProgress:
        if self.scan is None:
            self.scan = ScanProgress.start(range(self.partition, PARTITIONS_COUNT))
            if self.after and self.scan.pending:
                self.scan.pending[PartitionId(self.partition)] = self.after
        return self.scan

    def update(self) -> None:
        """Make the first two fields follow `progress`."""
        self.partition, self.after = min(
            self.progress.pending.items(), default=(PARTITIONS_COUNT, ())
        )


class _Checkpoint(msgspec.Struct, array_like=True):
    before: Instant
    directories: set[int]
    """The directories whose references are collected."""
    walk: CatalogPosition = msgspec.field(default_factory=CatalogPosition)
    copies_walk: CatalogPosition = msgspec.field(default_factory=CatalogPosition)
    files: dict[int, tuple[int, int]] = {}
    """The valid length of each file, and the CRC-32 of those bytes."""


_CODEC: Final = RecordCodec(_Checkpoint, version=1)


class SweepScratch:
    """The folders in which this node may keep scratch files. All methods block."""

    def __init__(self, directories: Callable[[], Sequence[Path]]) -> None:
        """`directories` returns the data directories that are in service. A node without any uses a temporary folder."""
        self._directories = directories
        self._temporary: ScratchFolder | None = None

    def find(self, before: Instant) -> References | None:
        """Return the saved references of the sweep with this cutoff, unless they are missing or their checkpoint is damaged."""
        for folder in self._folders():
            if (checkpoint := _read_checkpoint(folder)) and checkpoint.before == before:
                return References(self, checkpoint, folder)
        return None

    def start(self, before: Instant, directories: Iterable[int]) -> References:
        """Return an empty collection. It creates no file until it is saved."""
        return References(self, _Checkpoint(before, set(directories)), None)

    def create(self) -> Path:
        """Create an empty folder on the drive with the most free space. Raises `OSError`."""
        self.clear()
        if not self._folders():
            self._temporary = ScratchFolder(allow_memory=True)
            weakref.finalize(self, self._temporary.close)
        folder = max(self._folders(), key=lambda one: _free_bytes(one.parent))
        folder.mkdir(mode=0o700, exist_ok=True)
        return folder

    def clear(self, *, keep: Instant | None = None) -> None:
        """Delete all scratch files, except those of the sweep with the cutoff `keep`."""
        for folder in self._folders():
            checkpoint = None if keep is None else _read_checkpoint(folder)
            if checkpoint is None or checkpoint.before != keep:
                shutil.rmtree(folder, ignore_errors=True)

    def _folders(self) -> list[Path]:
        folders = [directory / SWEEP_NAME for directory in self._directories()]
        return folders if self._temporary is None else [*folders, self._temporary.path / "sweep"]


class References:
    """The hashes of the referenced extents that are older than the sweep's cutoff."""

    def __init__(self, scratch: SweepScratch, checkpoint: _Checkpoint, folder: Path | None) -> None:
        self._scratch = scratch
        self._state = checkpoint
        self._folder = folder
        self._unsaved = [bytearray() for _ in range(_DOUBLED + 1)]
        self.unsaved_count = 0
        self.directories = checkpoint.directories
        self.walk = checkpoint.walk
        """Every reference before this position has been added."""

    @property
    def copies_walk(self) -> CatalogPosition:
        """The position of the second walk, which finds the records of doubled shards."""
        return self._state.copies_walk

    @property
    def doubled_count(self) -> int:
        return self.count(_DOUBLED) // 2

    def add(self, extents: Iterable[Extent]) -> None:
        for extent in extents:
            if stamp_of(extent.data_id) < self._state.before:
                number = extent_hash(extent.data_id, extent.part)
                if (directory := number % DIRECTORIES_COUNT) in self.directories:
                    self._unsaved[directory] += _HASH.pack(number)
                    self.unsaved_count += 1

    def add_doubled(self, shards: Iterable[ShardId]) -> None:
        for shard in shards:
            self._unsaved[_DOUBLED] += _HASH.pack(extent_hash(shard.data_id, shard.part))
            self._unsaved[_DOUBLED] += _HASH.pack(name_hash(shard.name))

    def forget_doubled(self) -> None:
        self._unsaved[_DOUBLED].clear()
        self._state.files.pop(_DOUBLED, None)
        self._state.copies_walk = CatalogPosition()

    def count(self, directory: int) -> int:
        saved_bytes, _ = self._file(directory)
        return (saved_bytes + len(self._unsaved[directory])) // _HASH.size

    def shrink(self, count_max: int) -> None:
        """Give up the last directories until at most `count_max` hashes are in memory, or only one directory is left."""
        for directory in sorted(self.directories)[:0:-1]:
            if self.unsaved_count <= count_max:
                return
            self.directories.remove(directory)
            self.unsaved_count -= len(self._unsaved[directory]) // _HASH.size
            self._unsaved[directory].clear()

    def load(self, directory: int, share: Share) -> HashSet:
        """Return the hashes of a share of a directory. Blocks. Raises `CorruptRecord` if the file is not as it was written."""
        return HashSet(filter(share.has, self._hashes(directory)))

    def load_doubled(self) -> HashSet:
        return self.load(_DOUBLED, Share())

    def save(self) -> None:
        """Move the hashes from memory to the files, and write the checkpoint. Blocks. After an `OSError`, no hash is lost."""
        folder = self._folder = self._folder or self._scratch.create()
        unsaved_bytes = sum(map(len, self._unsaved))
        size_bytes = unsaved_bytes + sum(length for length, _ in self._state.files.values())
        if _free_bytes(folder) - unsaved_bytes < _FREE_BYTES_MIN + size_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(folder))
        for number, data in enumerate(self._unsaved):
            if data:
                length, checksum = self._file(number)
                _write_at(folder / f"{number:02x}", length, data)
                self._state.files[number] = length + len(data), zlib.crc32(data, checksum)
                self.unsaved_count -= 0 if number == _DOUBLED else len(data) // _HASH.size
                data.clear()
        self.walk.update()
        self.copies_walk.update()
        temporary = folder / f"{_CHECKPOINT_NAME}.tmp"
        _write_at(temporary, 0, _CODEC.encode(self._state))
        temporary.replace(folder / _CHECKPOINT_NAME)

    def _file(self, number: int) -> tuple[int, int]:
        return self._state.files.get(number, (0, 0))

    def _hashes(self, number: int) -> Iterator[int]:
        left, expected = self._file(number)
        if left and self._folder is not None:
            path, checksum = self._folder / f"{number:02x}", 0
            try:
                with path.open("rb") as file:
                    while left and (data := file.read(min(left, MIB))):
                        left, checksum = left - len(data), zlib.crc32(data, checksum)
                        yield from (value for (value,) in _HASH.iter_unpack(data))
            except (OSError, struct.error) as error:
                raise CorruptRecord(f"the scratch file {path} cannot be read: {error}") from error
            if left or checksum != expected:
                raise CorruptRecord(f"the scratch file {path} is damaged")
        yield from (value for (value,) in _HASH.iter_unpack(bytes(self._unsaved[number])))


def _read_checkpoint(folder: Path) -> _Checkpoint | None:
    with suppress(OSError, CorruptRecord, UnknownFormat):
        return _CODEC.decode((folder / _CHECKPOINT_NAME).read_bytes())
    return None


def _write_at(path: Path, offset: int, data: bytes | bytearray) -> None:
    """Replace the end of a file. It may have bytes that no checkpoint covers."""
    with os.fdopen(machine.open_file(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
        file.seek(offset)
        file.write(data)
        file.truncate()


def _free_bytes(folder: Path) -> int:
    try:
        return space_of(folder).free_bytes
    except OSError:
        return 0
