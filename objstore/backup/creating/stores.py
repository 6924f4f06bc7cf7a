"""The two kinds of store for `objstore-node backup`: how each is saved, and where it records the result."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Backup, Request
from objstore.backup.filesystems import filesystem_of
from objstore.drive_management.last_backup import write_last_backup
from objstore.model.reports.backup_result import BackupResult
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import responding

if TYPE_CHECKING:
    from objstore.backup.creating.remote_cluster import RemoteCluster

__all__ = ["ClusterStore", "StandaloneStore"]

ReachStore = Callable[[], AbstractContextManager[tuple[tuple[Path, ...], tuple[Path, ...]]]]
"""Provides the data directories and the catalog directories of a store for the length of a block."""


class StandaloneStore:
    """A store that is read through its directories."""

    def __init__(self, reach_store: ReachStore, *, is_one_copy: bool, is_salvage: bool) -> None:
        self.filesystems: set[int | str | None] = set()
        self._reach_store = reach_store
        self._is_one_copy = is_one_copy
        self._is_salvage = is_salvage
        self._directories: Sequence[Path] = ()

    def save(self, request: Request) -> Backup:
        """Raises `StartupError`."""
        with self._reach_store() as (data, catalog):
            # A write to a hung drive could keep the process from ending.
            self._directories = responding((*data, *catalog))
            # Now, because a drive may hang after the copy.
            self.filesystems = set(map(filesystem_of, self._directories)) - {None}
            return create_backup(
                (*data, *catalog),
                request,
                is_one_copy=self._is_one_copy,
                needs_majority=not self._is_salvage,
            )

    def record(self, result: BackupResult) -> None:
        """Raises `OSError`. A salvage that is not complete leaves the drives unchanged."""
        if self._directories and (result.outcome == "complete" or not self._is_salvage):
            write_last_backup(self._directories, replace(result, finished=SystemClock().now()))


class ClusterStore:
    """A store that is read through its nodes."""

    def __init__(self, find_cluster: Callable[[], RemoteCluster]) -> None:
        self.filesystems: set[int | str | None] = set()
        self._find_cluster = find_cluster
        self._nodes: RemoteCluster | None = None

    def save(self, request: Request) -> Backup:
        """Raises `StartupError`."""
        from objstore.backup.creating.cluster import create_cluster_backup  # noqa: PLC0415 - a standalone store does not need it

        self._nodes = self._find_cluster()
        return create_cluster_backup(self._nodes, request)

    def record(self, result: BackupResult) -> None:
        """Raises `StartupError`."""
        if self._nodes is not None:
            asyncio.run(self._nodes.record_backup(result))
