"""The physical size of a store: the space that its shards, catalogs, trash and other files take. A shared file counts once.

Only the filesystem knows which names share a file, so each node walks its drives in short steps, at a low duty cycle. A request
gets the result of the last walk. If walks are short, it waits for a new one.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from time import monotonic
from typing import Final, NamedTuple

import msgspec

from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.inventory import DriveInventory
from objstore.jobs.job import Job, JobState, Scope
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.sizes import SpaceBreakdown
from objstore.observability.metrics import Gauge
from objstore.operating_system import machine
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.storage.format import DIRECTORIES_COUNT, parse_name
from objstore.storage.layout import (
    ORIGINS_NAME,
    SHARDS_NAME,
    TRASH_NAME,
    is_own_name,
    origin_entry,
    shard_path,
)
from objstore.storage.posix_drive import PosixDrive

__all__ = ["PHYSICAL", "SPACE", "FileBytes", "Measurement", "Space", "SpaceMeter"]

_CATALOG_NAMES: Final = (CATALOG_FILE_NAME, f"{CATALOG_FILE_NAME}-wal")
_STEP_FILES: Final = 1_000
_STEP_S: Final = 0.2
_SORTED_MAX: Final = 20_000
"""How many entries of a folder are sorted together. They take about 5 MB."""
_DUTY_PERCENT: Final = 2
_WAIT_S: Final = 1.0
_SMALL_S: Final = 5.0
"""A request helps with the walk if the last one took less work than this."""
_TRACKED_MAX: Final = 100_000
"""The most shared files without their original name that a walk tracks. Further ones are estimated from their link count."""


class Space(msgspec.Struct, frozen=True, kw_only=True):
    """The logical and the physical size of a store."""

    logical_bytes: int = 0
    physical_bytes: int = 0
    is_physical_partial: bool = False
    """A drive is offline or not measured yet, or its node runs an older release."""
    breakdown: SpaceBreakdown | None = None


class FileBytes(msgspec.Struct, frozen=True):
    """The space that each kind of file takes."""

    shards: int = 0
    catalog: int = 0
    trash: int = 0
    other: int = 0

    @property
    def total_bytes(self) -> int:
        return self.shards + self.catalog + self.trash + self.other

    @classmethod
    def total(cls, parts: Iterable[FileBytes]) -> FileBytes:
        return cls(*map(sum, zip(*map(msgspec.structs.astuple, parts), strict=True)))


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """The physical size of one node or of all."""

    logical_bytes: int = 0
    """Always 0. Older releases respond with a `Space`."""
    physical_bytes: int = 0
    is_physical_partial: bool = False
    files: FileBytes = FileBytes()
    has_all_files: bool = False
    """False if `files` omits a node that runs an older release."""
    age_s: int = 0
    """The time since the oldest of the walks began."""
    purgeable: dict[str, int] = {}
    """By slot, the measured trash that has not been purged since. Older releases omit it."""


class _MeasuredTrash(NamedTuple):
    """In a large store, much of the trash is purged between two walks."""

    drive: PosixDrive
    size_bytes: int
    purged_before: int

    def left_bytes(self) -> int:
        return max(0, self.size_bytes - (self.drive.purged_bytes - self.purged_before))


PHYSICAL: Final = Method[None, Measurement]("node.physical-bytes", 3.0)
SPACE: Final = Method[None, Space]("cluster.space", 5.0)


class SpaceMeter(Job):
    """Measures the physical bytes of the local drives."""

    name = "space-meter"
    is_housekeeping = True
    scope = Scope.NODE
    interval_s = 10.0
    first_delay_s = 2.0
    is_continuous = True

    def __init__(
        self, directories: DataDirectories, inventory: DriveInventory, others: Sequence[RemoteNode]
    ) -> None:
        super().__init__()
        self._inventory = inventory
        self._directories = directories
        self._others = others
        self._files: dict[str, FileBytes] = {}
        self._trash: dict[str, _MeasuredTrash] = {}
        self._measured_s = monotonic()
        self._walk: Iterator[None] | None = None
        self._step: asyncio.Future[bool] | None = None
        self._started_s = self._busy_s = 0.0
        self._is_small = True

    def gauges(self) -> Iterator[Gauge]:
        meaning = "Space that shard files and the catalog take. A shared file counts once."
        yield Gauge("objstore_drive_physical_bytes", meaning, self._physical, "drive")

    def _physical(self) -> dict[str, int]:
        return {slot: one.shards + one.catalog for slot, one in self._files.items()}

    async def work(self) -> JobState:
        started_s = monotonic()
        is_done = await self._advance()
        await self.throttle(min(_WAIT_S, monotonic() - started_s), _DUTY_PERCENT)
        return JobState.IDLE if is_done else JobState.BUSY

    async def total(self) -> Measurement:
        """Return the physical bytes of all nodes."""
        own, remote = await asyncio.gather(self.local(), PHYSICAL.broadcast(self._others, None))
        nodes = [own, *remote.responses.values()]
        return Measurement(
            files=FileBytes.total(one.files for one in nodes),
            has_all_files=all(one.has_all_files for one in nodes),
            age_s=max(one.age_s for one in nodes),
            purgeable={slot: size for one in nodes for slot, size in one.purgeable.items()},
            physical_bytes=sum(one.physical_bytes for one in nodes),
            is_physical_partial=bool(remote.errors) or any(n.is_physical_partial for n in nodes),
        )

    async def local(self, _request: None = None) -> Measurement:
        """Return the physical bytes of this node, within a second."""
        asked_s = monotonic()
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                # Another node can call this during the start, before `are_drives_asleep` is attached.
                while self._is_small and not self._directories.is_asleep():
                    if await self._advance() and self._started_s >= asked_s:
                        break
        drives = self._inventory.counted(is_local=True)
        found = [self._files.get(one.slot) for one in drives if not one.is_empty]
        files = FileBytes.total(filter(None, found))
        return Measurement(
            physical_bytes=files.shards + files.catalog,
            is_physical_partial=None in found,
            files=files,
            has_all_files=True,
            age_s=round(monotonic() - self._measured_s) if any(found) else 0,
            purgeable={
                str(one.slot): trash.left_bytes()
                for one in self._directories.listed
                if (trash := self._trash.get(one.slot)) and trash.drive is one.drive
            },
        )

    async def _advance(self) -> bool:
        """Take a step, or wait for the one in flight. Return whether the walk has ended."""
        if self._step is None or self._step.done():
            self._step = asyncio.get_running_loop().run_in_executor(None, self._take_step)
        return await asyncio.shield(self._step)

    def _take_step(self) -> bool:
        now_s = monotonic()
        if self._walk is None:
            self._walk, self._started_s, self._busy_s = self._measure(), now_s, 0.0
        steps = enumerate(self._walk, 1)
        has_more = any(count >= _STEP_FILES or monotonic() > now_s + _STEP_S for count, _ in steps)
        self._busy_s += monotonic() - now_s
        if not has_more:
            self._walk, self._is_small = None, self._busy_s < _SMALL_S
        return not has_more

    def _measure(self) -> Iterator[None]:
        found, trash = {}, {}
        for one in tuple(self._directories.listed):
            if (drive := one.drive) is not None and not drive.is_suspended:
                trashed = drive.trash_blocks()
                kinds = (
                    _shard_sizes(one.directory),
                    (_blocks(one.directory / name) for name in _CATALOG_NAMES),
                    trashed,
                    _other_sizes(one.directory),
                )
                with suppress(OSError):
                    totals, purged_before = [0] * len(kinds), 0
                    for index, sizes in enumerate(kinds):
                        if sizes is trashed:
                            purged_before = drive.purged_bytes
                        for size in sizes:
                            totals[index] += size
                            yield None
                    files = found[str(one.slot)] = FileBytes(*totals)
                    trash[str(one.slot)] = _MeasuredTrash(drive, files.trash, purged_before)
        self._files, self._trash, self._measured_s = found, trash, self._started_s


def _blocks(path: Path) -> int:
    try:
        return machine.allocated_bytes(path.lstat())
    except FileNotFoundError:
        return 0


def _other_sizes(directory: Path) -> Iterator[int]:
    """Yield the sizes of the shard folders, ballast, control store, etcd and quarantine. Files of other programs are not read."""
    for number in range(DIRECTORIES_COUNT):
        yield _blocks(directory / SHARDS_NAME / f"{number:02x}")
    for path in directory.iterdir():
        if is_own_name(path.name) and path.name not in {SHARDS_NAME, TRASH_NAME, *_CATALOG_NAMES}:
            yield from _tree_sizes(path, directory / ORIGINS_NAME)


def _tree_sizes(path: Path, skipped: Path) -> Iterator[int]:
    with suppress(OSError):
        yield _blocks(path)
        if path != skipped and not path.is_symlink():
            for entry in _by_inode(path):
                yield from (0,) if entry is None else _tree_sizes(path / entry.name, skipped)


def _by_inode(folder: Path) -> Iterator[os.DirEntry[str] | None]:
    """Yield the entries in the order in which their inodes lie on the disk. While listing, yield None now and then."""
    with os.scandir(folder) as entries:
        batch: list[os.DirEntry[str]] = []
        while more := list(islice(entries, 100)):
            batch += more
            yield None
            if len(batch) >= _SORTED_MAX:
                yield from sorted(batch, key=machine.entry_order)
                batch.clear()
        yield from sorted(batch, key=machine.entry_order)


def _shard_sizes(directory: Path) -> Iterator[int]:
    """Yield the bytes that each name adds. The link count alone would mislead, because the trash and backups hold links too."""
    seen: set[int] = set()
    for number in range(DIRECTORIES_COUNT):
        for entry in _by_inode(directory / SHARDS_NAME / f"{number:02x}"):
            with suppress(FileNotFoundError):
                yield 0 if entry is None else _added_bytes(directory, entry, seen)


def _added_bytes(directory: Path, entry: os.DirEntry[str], seen: set[int]) -> int:
    status = machine.entry_status(entry)
    size = machine.allocated_bytes(status)
    shard_id = parse_name(entry.name) if status.st_nlink > 1 else None
    if shard_id is None or shard_id.origin == shard_id:
        return size
    with suppress(FileNotFoundError):
        origin = shard_path(directory, shard_id.origin)
        if status.st_ino in seen or origin.stat().st_ino == status.st_ino:
            return 0
    names = status.st_nlink - origin_entry(directory, shard_id).exists()
    if names == 1 or len(seen) >= _TRACKED_MAX:
        return size // names
    seen.add(status.st_ino)
    return size
