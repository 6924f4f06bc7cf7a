"""The admin API operation `GET backups`: the last backups, and what the commands to back up and restore this store need."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.redaction import job_error
from objstore.config.settings import Settings
from objstore.config.volumes import volume_of
from objstore.health.backups import BackupStatus

__all__ = ["Backups", "backups_operation", "redacted_status"]


class Backups(msgspec.Struct, frozen=True, kw_only=True):
    """The last backups, and where `objstore-node backup` finds the store."""

    status: BackupStatus
    directories: list[str]
    """The data directories of a standalone store; empty in a cluster."""
    catalog_directories: list[str]
    """The catalog directories of a standalone store."""
    peer_address: str
    """The peer address of the responding node; empty in a standalone store."""
    cluster_secret_file: str
    """The path of the cluster secret on that node."""


def backups_operation(
    check: Callable[[], Awaitable[BackupStatus]], settings: Settings, peer_address: str
) -> Operation:
    async def serve(principal: AdminPrincipal, _request: Nothing) -> Backups:
        storage, secret_file = settings.storage, settings.cluster.cluster_secret_file
        return Backups(
            status=redacted_status(principal, await check()),
            directories=[] if peer_address else _volumes(storage.dirs),
            catalog_directories=[] if peer_address else _volumes(storage.catalog_dirs),
            peer_address=peer_address,
            cluster_secret_file=str(secret_file.absolute()) if peer_address and secret_file else "",
        )

    return Operation(
        method="GET",
        path="backups",
        summary="Get the results of the last backups, and the directories or the node to back up.",
        serve=serve,
        action="objstore:GetCluster",
    )


def redacted_status(principal: AdminPrincipal, status: BackupStatus) -> BackupStatus:
    """Hide the causes of a failure from a caller who may not see every object key."""
    failure = status.last_failure
    if failure is None:
        return status
    causes = "; ".join(failure.problems)
    if (shown := job_error(principal, causes)) == causes:
        return status
    hidden = msgspec.structs.replace(failure, problems=(shown,), omitted_problems=0)
    return msgspec.structs.replace(status, last_failure=hidden)


def _volumes(directories: Iterable[Path]) -> list[str]:
    return [str(volume_of(directory).absolute()) for directory in directories]
