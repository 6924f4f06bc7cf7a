"""Construction of the parts of point-in-time restore."""

from __future__ import annotations

from objstore.jobs.job import Job
from objstore.jobs.pitr import RestoreJob, RestoreParts, RestoreWindowGauges
from objstore.server.request_path import RequestPath
from objstore.service.pitr.capacity import RestoreCapacity
from objstore.service.pitr.master_keys import MasterKeyCheck
from objstore.service.pitr.window import RestoreWindows

__all__ = ["restore_jobs", "restore_windows"]


def restore_windows(path: RequestPath) -> RestoreWindows:
    gateway, parts = path.gateway, path.parts
    return RestoreWindows(
        gateway.registry,
        gateway.catalog,
        gateway.services.configurations,
        parts.clock,
        parts.trusted_time,
        parts.ids,
    )


def restore_jobs(path: RequestPath) -> list[Job]:
    gateway, clock = path.gateway, path.parts.clock
    parts = RestoreParts(
        control=path.parts.control,
        registry=gateway.registry,
        catalog=gateway.catalog,
        identities=gateway.identities,
        data_keys=gateway.services.data_keys,
        configurations=gateway.services.configurations,
        capacity=RestoreCapacity(
            control=path.parts.control,
            catalog=gateway.catalog,
            quota_of=gateway.directory.quota_of,
            quotas=gateway.quotas,
            drives=path.data.drives,
            scheme_of=path.data.scheme_of,
        ),
        master_keys=MasterKeyCheck(gateway.keys, gateway.services.configurations),
        windows=restore_windows(path),
        writer=gateway.services.restore_writer(clock),
        clock=clock,
    )
    return [RestoreJob(parts), RestoreWindowGauges(parts)]
