"""Seed data for tests: uploads the files of a folder, or single objects with a chosen modification time."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Final
from urllib.parse import quote

from objstore.testing.endpoint import Endpoint
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall

__all__ = ["put_object", "sow"]

_OF_TOOLS: Final = (".gitkeep", ".DS_Store")
"""Files that keep an empty folder in git, or that a Mac leaves in each."""


def sow(server: Endpoint, folder: Path) -> None:
    """Upload a folder: each folder in it becomes a bucket, and the files below that its objects. Raises `ValueError`."""
    with OwnClient(server) as client:
        for bucket in sorted(folder.iterdir()):
            if not bucket.is_dir() or bucket.name.startswith("."):
                continue  # tools put theirs beside the buckets
            client.ask(RawCall("PUT", _path(bucket.name)), refusals=("BucketAlreadyOwnedByYou",))
            for file in _files(bucket):
                path = _path(bucket.name, file.relative_to(bucket).as_posix())
                headers = (("content-length", str(file.stat().st_size)),)
                with file.open("rb") as body:
                    client.upload(RawCall("PUT", path, headers=headers), body)


def _files(bucket: Path) -> list[Path]:
    found = sorted(bucket.rglob("*"))
    return [path for path in found if path.is_file() and path.name not in _OF_TOOLS]


def put_object(
    server: Endpoint, bucket: str, key: str, body: bytes, *, last_modified: datetime | None
) -> None:
    """Store an object with this modification time, by default now. A new version is never older than the previous one."""
    if not key:
        raise ValueError("an object needs a key")
    at = None if last_modified is None else last_modified.astimezone(UTC)
    with OwnClient(server) as client:
        client.ask(RawCall("PUT", _path(bucket, key), body=body), at=at)


def _path(*names: str) -> str:
    """Return the path of a request. Raises `ValueError` for what is no text, as names of files can be."""
    try:
        return "".join(f"/{quote(name, safe='/-._~')}" for name in names)
    except UnicodeEncodeError as error:
        raise ValueError(
            f"{'/'.join(names)!r} is not valid UTF-8, which S3 requires for names"
        ) from error
