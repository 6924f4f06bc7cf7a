"""The services that the main process of a node provides to its workers."""

from __future__ import annotations

from objstore.cluster.control.remote_store import ControlEndpoint
from objstore.drives.published import encode_directories
from objstore.replication.locations import DamageReport
from objstore.rpc.shared_page import SharedPage
from objstore.server.backends.interface import Backend
from objstore.server.request_path import Process, RequestPath
from objstore.server.workers.announcements import AnnouncementEndpoint
from objstore.server.workers.damage_reports import DamageEndpoint
from objstore.server.workers.denials import DenialEndpoint, gather_from_workers
from objstore.server.workers.group import WorkerGroup, WorkerSetup

__all__ = ["make_workers"]


def make_workers(
    process: Process, backend: Backend, path: RequestPath, on_damage: DamageReport
) -> WorkerGroup:
    """Return the group of workers. Entering it starts them."""
    gateway, directories = path.gateway, backend.directories
    page = SharedPage()
    process.stack.callback(page.close)
    methods = {
        **ControlEndpoint(backend.control).methods,
        **backend.share_with_workers(page),
        **DamageEndpoint(on_damage).methods,
        **DenialEndpoint(gateway.refused).methods,
        **AnnouncementEndpoint(gateway.quotas.own_writes).methods,
    }
    setup = WorkerSetup(
        backend.settings,
        backend.root_keys,
        path.parts.host_id,
        directories.cluster_id,
        sites=lambda: encode_directories(directories),
        is_replicated=directories.is_replicated or backend.place is not None,
        forget=gateway.quotas.own_writes.forget,
        place=backend.place,
    )
    workers = WorkerGroup(setup, methods, process.metrics, page)
    gather_from_workers(gateway.refused, workers)
    process.readiness.add_check("workers", workers.problem)
    process.readiness.add_notice("workers", workers.notice)
    return workers
