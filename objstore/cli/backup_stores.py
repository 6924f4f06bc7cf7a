"""The two kinds of store for `objstore-node backup`: how each is saved, and where it records the result."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Backup, Request
from objstore.cli.backup_output import filesystem_of
from objstore.cli.directories import reach_store
from objstore.config.settings import LogSettings
from objstore.drive_management.last_backup import write_last_backup
from objstore.model.reports.backup_result import BackupResult
from objstore.observability.logs import configure_logs
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import responding
from objstore.server.process.allocator import share_one_heap

if TYPE_CHECKING:
    from objstore.cli.cluster.backup_source import RemoteCluster

__all__ = ["ClusterStore", "StandaloneStore", "prepare_process"]


def prepare_process() -> None:
    share_one_heap()
    # Peers log their connections, and a trial restore its rings.
    configure_logs(LogSettings(log_level="error"))


class StandaloneStore:
    """A store that is read through its directories."""

    def __init__(self, volumes: Sequence[Path], *, is_one_copy: bool, is_salvage: bool) -> None:
        self.filesystems: set[int | str | None] = set()
        self._volumes = volumes
        self._is_one_copy = is_one_copy
        self._is_salvage = is_salvage
        self._directories: Sequence[Path] = ()

    def save(self, request: Request) -> Backup:
        """Raises `StartupError`."""
        with reach_store(self._volumes) as (data, catalog):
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

    def __init__(self, given: Mapping[str, str | None], config: Path | None) -> None:
        self.filesystems: set[int | str | None] = set()
        self._given = given
        self._config = config
        self._nodes: RemoteCluster | None = None

    def save(self, request: Request) -> Backup:
        """Raises `StartupError`."""
        from objstore.backup.creating.cluster import create_cluster_backup  # noqa: PLC0415 - likewise
        from objstore.cli.cluster.backup_source import find_cluster  # noqa: PLC0415 - 12 MB that a standalone store does not need

        self._nodes = find_cluster(self._given, os.environ, self._config)
        return create_cluster_backup(self._nodes, request)

    def record(self, result: BackupResult) -> None:
        """Raises `StartupError`."""
        if self._nodes is not None:
            asyncio.run(self._nodes.record_backup(result))
