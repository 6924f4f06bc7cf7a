"""A directory tree as the source of an import. Each regular file becomes the null version of the key that is its path."""

from __future__ import annotations

import asyncio
import mimetypes
import os
import stat
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import BinaryIO, Final

from objstore.importer.records import NULL, Attributes, Content, ItemError, Piece, Version
from objstore.importer.report import Report
from objstore.model.limits import MIB
from objstore.model.system_entries import is_system_entry
from objstore.operating_system import machine

__all__ = ["DirectorySource", "content_type", "internal_format"]

_CHUNK_BYTES: Final = MIB
_MINIO: Final = (
    "it has MinIO's own data format; name all of MinIO's drives as SOURCE, without a bucket in --to, "
    "or start MinIO and import from its URL"
)
_OBJSTORE: Final = (
    "it has objstore's own data format; start objstore on it, and import from its URL"
)


def internal_format(root: Path) -> str:
    """Return a reason if a directory holds the internal files of an object store instead of objects."""
    # In MinIO's former `fs` format, the folder of a bucket has ordinary files.
    formats = (_start_of(bytes(parent / ".minio.sys/format.json")) for parent in root.parents)
    if os.path.lexists(root / ".minio.sys") or any(b'"xl' in text for text in formats):
        return _MINIO
    return _OBJSTORE if os.path.lexists(root / "objstore-drive.json") else ""


class DirectorySource:
    """Implements `Source`. Symbolic links are never followed, and paths that start with `ignored` are left out."""

    lists_attributes = True

    def __init__(
        self, root: Path, bucket: str, prefix: bytes, report: Report, ignored: Path
    ) -> None:
        self._root = os.path.join(os.fsencode(root), b"")  # noqa: PTH118 - names need not be text
        self._bucket = bucket
        self._prefix = prefix
        self._report = report
        self._ignored = os.fsencode(ignored.resolve())

    async def pages(self) -> AsyncIterator[list[Version]]:
        unreadable: list[str] = []
        files = self._walk(unreadable)
        while page := list(islice(files, 1000)):
            yield page
            await asyncio.sleep(0)
        if unreadable:
            raise ItemError(f"the directory {unreadable[0]}")

    @asynccontextmanager
    async def open(self, version: Version, piece: Piece | None = None) -> AsyncIterator[Content]:
        headers = _headers(version)
        start, size = (0, version.size) if piece is None else (piece.start, piece.size or 0)
        try:
            with open(self._path(version), "rb", opener=_open_regular) as file:  # noqa: ASYNC230 - only reads go to threads
                _require_same(version, file)
                yield Content(headers, size, _chunks(version, file, start, size))
        except OSError as error:
            raise _unreadable(error) from error

    async def describe(self, version: Version) -> tuple[Mapping[str, str], int]:
        return _headers(version), 0

    async def require_readable(self, version: Version) -> None:
        async with self.open(version):
            return

    async def tags(self, _version: Version) -> str:
        return ""

    async def attributes(self, _version: Version) -> Attributes:
        return Attributes()

    async def is_deleted(self, version: Version) -> bool:
        try:
            with os.scandir(self._root) as entries:
                if all(is_system_entry(os.fsdecode(entry.name)) for entry in entries):
                    return False  # This is what an unmounted file system looks like.
        except OSError:
            return False
        try:
            return stat.S_ISDIR(os.lstat(self._path(version)).st_mode)
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError)

    def _path(self, version: Version) -> bytes:
        return self._root + version.key.removeprefix(self._prefix)

    def _walk(self, unreadable: list[str]) -> Iterator[Version]:
        waiting = [self._root]
        while waiting:
            directory = waiting.pop()
            if _start_of(directory + b"/xl.meta").startswith(b"XL2 "):
                if self._report.includes(self._bucket, self._key(directory)):
                    self._report.fail(self._bucket, self._key(directory), _MINIO)
                continue
            try:
                with os.scandir(directory) as entries:
                    for entry in entries:
                        if entry.is_dir(follow_symlinks=False):
                            waiting.append(entry.path)
                        elif version := self._version(entry):
                            yield version
            except OSError as error:
                if not unreadable:
                    unreadable.append(f"{os.fsdecode(directory)} cannot be read ({error.strerror})")
                    continue
                self._report.fail(self._bucket, self._key(directory), str(_unreadable(error)))

    def _key(self, path: bytes) -> bytes:
        return self._prefix + path.removeprefix(self._root)

    def _version(self, entry: os.DirEntry[bytes]) -> Version | None:
        key = self._key(entry.path)
        if entry.path.startswith(self._ignored) or not self._report.includes(self._bucket, key):
            return None
        try:
            status = entry.stat(follow_symlinks=False)
        except FileNotFoundError:
            return None
        if not stat.S_ISREG(status.st_mode):
            kind = "a symbolic link" if entry.is_symlink() else "not a regular file"
            self._report.warn(self._bucket, key, f"skipped: it is {kind}")
            return None
        # A program can restore the modification time after a write, but not the status change time.
        mtime, changed = status.st_mtime_ns // 1_000_000, str(status.st_ctime_ns)
        return Version(key, NULL, mtime, status.st_size, source_id=changed)


def _start_of(path: bytes) -> bytes:
    with suppress(OSError):
        if stat.S_ISREG(os.lstat(path).st_mode):
            with open(path, "rb", opener=_open_regular) as file:
                return file.read(256)
    return b""


def _open_regular(path: str | bytes, flags: int) -> int:
    """The file may have become a link or a named pipe since it was listed."""
    return machine.open_file(path, flags | machine.NO_FOLLOW | machine.NO_WAIT)


def content_type(key: bytes) -> str:
    kind, encoding = mimetypes.guess_type("file" + Path(os.fsdecode(key)).suffix)
    return kind if kind and not encoding else "application/octet-stream"


def _headers(version: Version) -> dict[str, str]:
    return {"content-type": content_type(version.key)}


def _require_same(version: Version, file: BinaryIO) -> None:
    status = os.fstat(file.fileno())
    if (status.st_size, status.st_mtime_ns // 1_000_000) != (version.size, version.mtime):
        raise ItemError("the file changed after it was listed; the next pass imports the change")


def _unreadable(error: OSError) -> ItemError:
    return ItemError(f"it cannot be read ({error.strerror})")


async def _chunks(version: Version, file: BinaryIO, start: int, size: int) -> AsyncIterator[bytes]:
    try:
        for offset in range(start, start + size, _CHUNK_BYTES):
            count = min(_CHUNK_BYTES, start + size - offset)
            yield await asyncio.to_thread(machine.read_at, file.fileno(), count, offset)
        _require_same(version, file)
    except OSError as error:
        raise _unreadable(error) from error
