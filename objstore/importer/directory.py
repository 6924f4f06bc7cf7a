"""A directory tree as the source of an import. Each regular file becomes the null version of the key that is its path."""

from __future__ import annotations

import asyncio
import hashlib
import mimetypes
import os
import stat
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from itertools import islice
from pathlib import Path
from typing import BinaryIO, Final

from objstore.importer.records import NULL, Attributes, Content, ItemError, Piece, Version
from objstore.importer.report import Report
from objstore.model.limits import MIB

__all__ = ["DirectorySource"]

_CHUNK_BYTES: Final = MIB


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
                if piece is None and size > _CHUNK_BYTES:
                    # The destination compares the second reading with this digest.
                    digest = await asyncio.to_thread(hashlib.file_digest, file, "md5")
                    headers["etag"] = digest.hexdigest()
                yield Content(headers, size, _chunks(version, file, start, size))
        except OSError as error:
            raise _unreadable(error) from error

    async def describe(self, version: Version) -> tuple[Mapping[str, str], int]:
        return _headers(version), 0

    async def tags(self, _version: Version) -> str:
        return ""

    async def attributes(self, _version: Version) -> Attributes:
        return Attributes()

    async def is_deleted(self, version: Version) -> bool:
        try:
            with os.scandir(self._root) as entries:
                if next(entries, None) is None:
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
        return Version(key, NULL, status.st_mtime_ns // 1_000_000, status.st_size)


def _open_regular(path: str | bytes, flags: int) -> int:
    """The file may have become a link or a named pipe since it was listed."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def _headers(version: Version) -> dict[str, str]:
    kind, encoding = mimetypes.guess_type("file" + Path(version.key.decode()).suffix)
    return {"content-type": kind if kind and not encoding else "application/octet-stream"}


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
            yield await asyncio.to_thread(os.pread, file.fileno(), count, offset)
        _require_same(version, file)
    except OSError as error:
        raise _unreadable(error) from error
