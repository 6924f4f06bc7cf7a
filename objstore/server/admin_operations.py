"""The list of admin API operations that concern the whole store."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import msgspec

from objstore.admin.access.ldap import LdapApi
from objstore.admin.access.root_keys import root_key_operation
from objstore.admin.buckets.compression import CompressionApi
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.protection.backups import backups_operation, redacted_status
from objstore.admin.protection.master_keys import MasterKeysApi
from objstore.admin.protection.restores import RestoreViews
from objstore.admin.replication.imports import import_operations
from objstore.admin.replication.target_trials import TargetTrials
from objstore.admin.replication.targets import TargetsApi
from objstore.admin.store.capacity import capacity_operation
from objstore.admin.store.clock import clock_operations
from objstore.admin.store.drives import retire_operation
from objstore.admin.store.explain import Explainer
from objstore.admin.store.jobs import activity_operation, resume_operation, throttle_operations
from objstore.admin.store.metrics_history import history_operation
from objstore.admin.store.overview import HealthRequest
from objstore.admin.store.scrub import ScrubView
from objstore.admin.store.setup import setup_operations
from objstore.admin.store.tolerance import tolerance_operations
from objstore.admin.traffic.load import load_operation
from objstore.admin.traffic.rate_limits import RateLimitsApi
from objstore.health.report import HealthReport
from objstore.jobs.buckets.compress import CompressionRuns
from objstore.observability.rejections import Rejections
from objstore.server.backends.capacity import capacity_reader
from objstore.server.backends.interface import Backend
from objstore.server.background import Background
from objstore.server.client_load import NodeLoad
from objstore.server.health_monitor import HealthMonitor
from objstore.server.jobs import restore_windows
from objstore.server.request_path import RequestPath
from objstore.server.setup import setup_runner
from objstore.service.bucket_replication.imports import ImportReports
from objstore.service.compression.savings import Surveyor
from objstore.service.events.failed_events import FailedEvents

__all__ = ["store_operations"]


def store_operations(
    backend: Backend, path: RequestPath, jobs: Background, load: NodeLoad
) -> Iterator[Operation]:
    address = "" if backend.peers is None else backend.peers.address
    capacity = capacity_reader(backend, path)
    yield from capacity.store.operations()
    yield _health(jobs.health)
    yield backups_operation(jobs.health.backups.check, backend.settings, address)
    yield _rejections(path)
    yield retire_operation(backend.drive_mark_out, backend.failure_domain)
    yield capacity_operation(capacity)
    yield _explain(backend, path)
    failed_events = FailedEvents(backend.catalog, path.parts.ids)
    yield from TargetsApi(
        path.gateway.services.targets,
        path.gateway.registry,
        failed_events,
        path.parts.clock,
        path.gateway.services.replication_rules,
        TargetTrials(
            path.gateway.registry,
            path.gateway.services.configurations,
            path.parts.clock,
            path.parts.host_id,
        ),
    ).operations()
    yield from import_operations(ImportReports(backend.control), path.parts.clock)
    yield activity_operation(jobs.activity)
    yield from throttle_operations(backend.control)
    yield from clock_operations(jobs.clock_guard)
    yield from RestoreViews(
        backend.control,
        path.gateway.registry,
        restore_windows(path),
        path.gateway.services.snapshots,
        path.gateway.directory.quota_of,
        path.parts.ids,
    ).operations()
    yield history_operation(jobs.history, address)
    yield from MasterKeysApi(path.gateway.keys, backend.control).operations()
    yield _root_keys(backend, path)
    yield from LdapApi(path.gateway.ldap, path.gateway.directory.ldap).operations()
    names = path.gateway.directory, path.gateway.identities, path.gateway.registry
    yield from setup_operations(setup_runner(backend, path))
    yield from RateLimitsApi(*names).operations()
    yield from _compression(path).operations()
    yield load_operation(load.usage, *names)
    yield from tolerance_operations(backend.tolerance_handler())
    yield from backend.admin_operations()
    yield from ScrubView(jobs.scrub).operations()
    yield resume_operation(jobs.pauses)


def _health(monitor: HealthMonitor) -> Operation:
    async def serve(principal: AdminPrincipal, request: HealthRequest) -> HealthReport:
        report = await monitor.report(is_brief=request.is_brief)
        backup = report.backup and redacted_status(principal, report.backup)
        return msgspec.structs.replace(report, backup=backup)

    return Operation(
        method="GET",
        path="health",
        summary="Get the health report of the whole store.",
        serve=serve,
        action="objstore:GetCluster",
    )


def _explain(backend: Backend, path: RequestPath) -> Operation:
    explainer = Explainer(path.gateway.registry, backend.catalog, backend.rings, backend.drives)
    return Operation(
        method="GET",
        path="explain",
        summary="Get an object's placement: hash, partitions, drives and shard states.",
        serve=explainer.explain,
        action="objstore:ExplainObject",
    )


def _root_keys(backend: Backend, path: RequestPath) -> Operation:
    manager, gateway = backend.root_key_manager, path.gateway
    rotate = partial(manager.rotate, path.control)
    return root_key_operation(rotate, manager.problems, gateway.identities, gateway.directory)


def _compression(path: RequestPath) -> CompressionApi:
    gateway, services = path.gateway, path.gateway.services
    surveyor = Surveyor(
        gateway.catalog, services.ingest, services.reader, services.data_keys, path.parts.clock
    )
    return CompressionApi(
        gateway.registry, services.compression, surveyor, CompressionRuns(path.parts.control)
    )


def _rejections(path: RequestPath) -> Operation:
    async def serve(_principal: AdminPrincipal, _request: Nothing) -> Rejections:
        return await path.gateway.refused.rejected.gather()

    return Operation(
        method="GET",
        path="rejected-requests",
        summary="List the recent requests of all nodes that got status 400 or 501.",
        serve=serve,
        action="objstore:ListRejectedRequests",
    )
