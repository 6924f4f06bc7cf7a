"""Buckets that the node creates itself: those of the setting `buckets`, and those requested with `mkdir` in a data directory."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from time import monotonic
from typing import Final, TypeVar

import structlog
from msgspec.structs import replace

from objstore.config.volumes import IMPORT_NAME, MINIO_NAME, REMOVING_NAME, volume_of
from objstore.iam.state.principals import PrincipalIds
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import ObjstoreError, OperationAborted, StorageFull, Unavailable
from objstore.model.names import BucketName
from objstore.model.startup import StartupError
from objstore.model.system_entries import is_system_entry
from objstore.operating_system.hung_directories import responding
from objstore.s3.authorization.public_policies import public_policy
from objstore.s3.inputs import CreateBucketInput, PutBucketPolicyInput
from objstore.server.request_path import RequestPath
from objstore.service.buckets.policy import BucketAccessService
from objstore.service.ports import Call
from objstore.storage.layout import foreign_directories, misnamed_directories, remove_folder

__all__ = ["BucketDirectories", "create_configured_buckets", "retrying"]

T = TypeVar("T")

RETRY_S: Final = 0.5
RETRY_TIMEOUT_S: Final = 60.0

_log = structlog.get_logger("objstore.node")


async def create_configured_buckets(path: RequestPath) -> None:
    """Create the buckets of the setting `buckets`. An existing bucket is left unchanged, whatever its owner and policy."""
    for entry in path.parts.settings.s3.buckets:
        name, _, level = entry.partition(":")
        try:
            if await retrying(partial(path.gateway.registry.find, name)) is not None:
                continue
            await retrying(partial(_create, path, name))
            if policy := public_policy(name, level or "none"):
                await retrying(partial(_set_policy, path, name, policy))
        except ObjstoreError as error:
            raise StartupError(f"cannot create bucket {name}: {error}") from error


async def retrying(step: Callable[[], Awaitable[T]]) -> T:
    """Repeat a step while a new cluster settles. A node that exits instead can cost the others their quorum."""
    deadline_s = monotonic() + RETRY_TIMEOUT_S
    while True:
        try:
            return await step()
        except (Unavailable, OperationAborted) as error:
            if isinstance(error, StorageFull) or monotonic() >= deadline_s:
                raise
        await asyncio.sleep(RETRY_S)


def _root_call(path: RequestPath) -> Call:
    identities = path.gateway.identities
    root = identities.identity_of(identities.root.access_key)
    return Call(identity=root, now=path.parts.clock.now())


async def _create(path: RequestPath, name: str) -> None:
    if await path.gateway.registry.find(name) is not None:
        return
    try:
        request = CreateBucketInput(BucketName(name))
        await path.gateway.services.buckets.create_bucket(_root_call(path), request)
    except ObjstoreError:
        if await path.gateway.registry.find(name) is None:  # Otherwise another node has created it.
            raise


async def _set_policy(path: RequestPath, name: str, policy: bytes) -> None:
    gateway, call = path.gateway, _root_call(path)
    bucket = await gateway.registry.find(name)
    if bucket is not None and bucket.owner == call.identity.canonical_id:
        access = BucketAccessService(gateway.registry, PrincipalIds(gateway.directory))
        await access.put_bucket_policy(
            replace(call, bucket=bucket),
            PutBucketPolicyInput(BucketName(name), policy, confirms_removal=True),
        )


class BucketDirectories(Job):
    """Creates a bucket for each empty subdirectory with a valid bucket name, and reports those that contain files.

    The subdirectory stays until its bucket is deleted. Objects are never stored in it.
    """

    name = "bucket_directories"
    scope = Scope.NODE
    interval_s = 0.5

    def __init__(self, path: RequestPath, directories: Sequence[Path]) -> None:
        super().__init__()
        self._path = path
        self._directories = [*map(volume_of, directories)]
        if any(map(_is_beside_minio, responding(directories))):
            self._directories = []  # MinIO's bucket directories would bring deleted buckets back.
        self._created: set[Path] = set()
        self._misnamed: list[Path] | None = None
        self.rejected: dict[Path, str] = {}
        """The subdirectories that are not served, with the reason."""

    async def work(self) -> JobState:
        found = await asyncio.to_thread(self._scan)
        self._created &= found.keys()
        if self._misnamed is None:  # Only at startup, because other programs may add many.
            self._misnamed = await asyncio.to_thread(self._find_misnamed)
        rejected = dict.fromkeys(self._misnamed, "is not a valid bucket name")
        for folder, has_files in found.items():
            if has_files and folder.name == IMPORT_NAME:
                continue  # A store that was set aside is served from its own directory, which has this folder.
            if has_files:
                rejected[folder] = "contains files, which are not served: upload them through S3"
            elif folder not in self._created:
                await _create(self._path, folder.name)
                self._created.add(folder)
            elif await self._path.gateway.registry.find(folder.name) is None:
                await asyncio.to_thread(_remove_empty, folder)
        for folder, cause in rejected.items() - self.rejected.items():
            _log.warning("bucket_directory_not_served", directory=str(folder), cause=cause)
        self.rejected = rejected
        return JobState.IDLE

    def _find_misnamed(self) -> list[Path]:
        with suppress(OSError):
            return [
                *islice(
                    (p for d in responding(self._directories) for p in misnamed_directories(d)), 3
                )
            ]
        return []

    def _scan(self) -> dict[Path, bool]:
        found: dict[Path, bool] = {}
        for directory in responding(self._directories):
            with suppress(OSError):  # The drive monitor reports offline directories.
                found |= foreign_directories(directory, is_shared=True)
        return found


def _is_beside_minio(directory: Path) -> bool:
    volume = volume_of(directory)
    names = () if volume == directory else (MINIO_NAME, REMOVING_NAME)
    return any(os.access(volume / name, os.F_OK) for name in names)


def _remove_empty(folder: Path) -> None:
    """Remove the directory of a deleted bucket, so that the next start does not create it again. Removes no user's file."""
    with suppress(OSError):
        for path in folder.iterdir():
            if path.is_dir() and not (path.is_symlink() or is_system_entry(path.name)):
                _remove_empty(path)
        remove_folder(folder)
