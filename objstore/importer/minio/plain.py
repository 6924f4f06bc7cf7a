"""MinIO's plain-file layout, which releases until October 2022 used on one drive: a file and an `fs.json` for each object."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final

import msgspec

from objstore.config.volumes import MINIO_NAME
from objstore.importer.directory import content_type
from objstore.importer.minio.files import ABSENT, File, Found, read_small, walk
from objstore.importer.minio.layout import Finding, Part, Record, bucket_directories, split_metadata
from objstore.importer.records import NULL, DamageError, ItemError
from objstore.model.limits import MIB

__all__ = ["PlainFiles", "parse_fs_json"]

_OFFICE: Final = "application/vnd.openxmlformats-officedocument"
_TYPES: Final = {
    "ts": "video/mp2t", "m4s": "video/iso.segment", "mkv": "video/x-matroska", "flv": "video/x-flv", "m4v": "video/x-m4v",
    "mpd": "application/dash+xml", "m4a": "audio/x-m4a", "aac": "audio/x-aac", "flac": "audio/x-flac", "ogg": "audio/ogg",
    "webp": "image/webp", "ico": "image/x-icon", "woff": "font/woff", "woff2": "font/woff2", "ttf": "font/ttf",
    "gz": "application/gzip", "bz2": "application/x-bzip2", "xz": "application/x-xz", "7z": "application/x-7z-compressed",
    "md": "text/markdown", "yaml": "text/yaml", "yml": "text/yaml", "log": "text/plain", "conf": "text/plain",
    "ini": "text/plain", "map": "application/json", "sql": "application/x-sql", "docx": f"{_OFFICE}.wordprocessingml.document",
    "xlsx": f"{_OFFICE}.spreadsheetml.sheet", "pptx": f"{_OFFICE}.presentationml.presentation",
}  # fmt: skip
"""The types that MinIO serves for common files without an `fs.json`, where the host's table can differ."""


class _Part(msgspec.Struct, rename="camel"):
    number: Annotated[int, msgspec.Meta(ge=1, le=10_000)]
    size: Annotated[int, msgspec.Meta(ge=0)]
    actual_size: int = 0


class FsJson(msgspec.Struct):
    """The metadata of a plain file."""

    meta: dict[str, str] | None = None
    parts: Annotated[list[_Part], msgspec.Meta(max_length=10_000)] | None = None


def parse_fs_json(data: bytes) -> FsJson:
    """Raises `DamageError`."""
    try:
        return msgspec.json.decode(data, type=FsJson)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise DamageError(
            f"its fs.json is damaged ({str(error)[:100]}); move that file away to import the object's file as it is"
        ) from error


class PlainFiles:
    """Implements `Layout`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def buckets(self) -> dict[str, bool]:
        return dict.fromkeys(bucket_directories(self._path), True)

    def keys(self, bucket: str, prefix: bytes) -> Iterator[bytes | Finding]:
        for path, found in walk([bytes(self._path / bucket) + b"/"], prefix):
            if isinstance(found, OSError):
                yield Finding(path, f"the directory cannot be read ({found.strerror})")
            elif found is not Found.EMPTY_DIRECTORY or (path and bucket != MINIO_NAME):
                yield path

    def versions(self, bucket: str, key: bytes) -> Iterator[Record | Finding]:
        try:
            yield self._record(bucket, key)
        except OSError as error:
            if error.errno not in ABSENT:
                yield Finding(key, f"it cannot be read ({error.strerror})")
        except ItemError as error:
            yield Finding(key, str(error))

    def _record(self, bucket: str, key: bytes) -> Record:
        path = bytes(self._path / bucket) + b"/" + key
        status, is_folder = os.lstat(path), key.endswith(b"/")
        if not (is_folder or stat.S_ISREG(status.st_mode)):
            raise ItemError("it is a link or a special file; put a regular file in its place")
        size = 0 if is_folder else status.st_size
        metadata = b"%b/%b/fs.json" % (bytes(self._path / MINIO_NAME / "buckets" / bucket), key)
        data = None if is_folder else read_small(metadata)
        found = parse_fs_json(data) if data and data.strip(b"\0 \n") else FsJson()
        user, system = split_metadata(found.meta or {})
        extension = Path(os.fsdecode(key)).suffix[1:].lower()
        user.setdefault("content-type", _TYPES.get(extension) or content_type(key))
        parts = [Part(one.number, one.size, one.actual_size) for one in found.parts or ()]
        if parts and sum(part.stored_size for part in parts) != size:
            raise DamageError(
                "its size differs from that in its fs.json; move that file away to import the object's file as it is"
            )
        parts = parts or [Part(0, size, size)]
        return Record(NULL, status.st_mtime_ns, user, system, parts, _Ranges(path, parts))


class _Ranges:
    """Implements `StoredBytes` for a file that holds all parts in order."""

    has_hashes = False

    def __init__(self, path: bytes, parts: list[Part]) -> None:
        self._path, self._parts = path, parts

    def read(self, part: Part, **_: bool) -> Iterator[bytes]:
        start = sum(one.stored_size for one in self._parts[: self._parts.index(part)])
        end = start + part.stored_size
        try:
            for offset in range(start, end, MIB):
                yield File(self._path)[offset : min(offset + MIB, end)]
        except OSError as error:
            raise ItemError(f"it cannot be read ({error.strerror})") from error
