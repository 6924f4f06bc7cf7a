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

_IGNORED_FILES: Final = (".gitkeep", ".DS_Store")
"""Files that are not uploaded: the placeholder that keeps an empty folder in git, and the folder metadata of macOS."""


def sow(server: Endpoint, folder: Path) -> None:
    """Upload a folder: each folder in it becomes a bucket, and the files below that its objects. Raises `ValueError`."""
    with OwnClient(server) as client:
        for bucket_folder in sorted(folder.iterdir()):
            bucket = bucket_folder.name
            if not bucket_folder.is_dir() or bucket.startswith("."):
                continue  # Plain files and the hidden folders of tools are not buckets.
            client.ask(RawCall("PUT", _request_path(bucket)), refusals=("BucketAlreadyOwnedByYou",))
            for file in _object_files(bucket_folder):
                key = file.relative_to(bucket_folder).as_posix()
                path = _request_path(bucket, key)
                headers = (("content-length", str(file.stat().st_size)),)
                with file.open("rb") as body:
                    client.upload(RawCall("PUT", path, headers=headers), body)


def _object_files(bucket_folder: Path) -> list[Path]:
    """Return the files at any depth below a bucket's folder that become objects, sorted by path."""
    paths = sorted(bucket_folder.rglob("*"))
    return [path for path in paths if path.is_file() and path.name not in _IGNORED_FILES]


def put_object(
    server: Endpoint, bucket: str, key: str, body: bytes, *, last_modified: datetime | None
) -> None:
    """Store an object with this modification time, by default now. A new version is never older than the previous one."""
    if not key:
        raise ValueError("an object needs a key")
    # A test server takes the time of the kit's internal requests from their signatures.
    signed_at = None if last_modified is None else last_modified.astimezone(UTC)
    with OwnClient(server) as client:
        client.ask(RawCall("PUT", _request_path(bucket, key), body=body), at=signed_at)


def _request_path(*names: str) -> str:
    """Return the percent-encoded request path for a bucket, or for a bucket and a key.

    Raises `ValueError` if a name is not valid UTF-8, which a file name need not be.
    """
    try:
        return "".join(f"/{quote(name, safe='/-._~')}" for name in names)
    except UnicodeEncodeError as error:
        raise ValueError(
            f"{'/'.join(names)!r} is not valid UTF-8, which S3 requires for names"
        ) from error
