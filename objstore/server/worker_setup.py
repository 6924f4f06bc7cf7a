"""The services that the main process of a node provides to its workers."""

from __future__ import annotations

from objstore.drive_management.drive_list import published_directories
from objstore.replication.locations import DamageReport
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.backends.interface import Backend
from objstore.server.request_path import Process, RequestPath
from objstore.server.workers.damage_reports import register_damage_reports
from objstore.server.workers.denials import gather_from_workers
from objstore.server.workers.full_drives import DRIVE_FULL, on_drive_full
from objstore.server.workers.group import WorkerGroup
from objstore.server.workers.issuer_keys import serve_issuer_keys
from objstore.server.workers.live_trace_polls import trace_workers
from objstore.server.workers.messages import Assignment
from objstore.server.workers.quota_announcements import register_announcements
from objstore.server.workers.supervisor import WorkerSetup

__all__ = ["make_workers"]


def make_workers(
    process: Process, backend: Backend, path: RequestPath, on_damage: DamageReport
) -> WorkerGroup:
    """Return the group of workers, which is not started yet."""
    gateway, directories = path.gateway, backend.directories
    page = SharedPage()
    process.stack.callback(page.close)
    router = Router()
    backend.share_with_workers(router, page)
    register_damage_reports(router, on_damage)
    router.register(DRIVE_FULL, on_drive_full)
    register_announcements(router, backend.writes)
    serve_issuer_keys(router, gateway.issuer_keys)
    assignment = Assignment(
        backend.settings,
        backend.root_keys,
        path.parts.host_id,
        is_replicated=directories.is_replicated or backend.place is not None,
        place=backend.place,
    )
    setup = WorkerSetup(
        assignment,
        directories.cluster_id,
        router,
        page,
        process.metrics,
        directories=lambda: [one.without_latency() for one in published_directories(directories)],
        forget=backend.writes.forget,
        changes=directories.changes,
    )
    workers = WorkerGroup(setup)
    gather_from_workers(router, gateway.refused, workers.serving)
    trace_workers(router, gateway.instruments.live, workers.serving)
    process.readiness.add_notice("workers", workers.notice)
    return workers
