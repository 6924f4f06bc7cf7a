"""Assembly of the runner of setup files, and its use at a server's start."""

from __future__ import annotations

from functools import partial

import structlog
from msgspec.structs import replace

from objstore.admin.principal import AdminPrincipal
from objstore.iam.state.records import account_id_of, account_named
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.server.backends.interface import Backend
from objstore.server.initial_buckets import retrying
from objstore.server.jobs import restore_windows
from objstore.server.request_path import Process, RequestPath
from objstore.server.setup_monitor import SetupMonitor
from objstore.service.access.permits import Permits
from objstore.service.ports import Call
from objstore.service.snapshots.schedules import Schedules
from objstore.setup.file import Setup
from objstore.setup.plan import Plan
from objstore.setup.problems import SetupConflict
from objstore.setup.runner import OutdatedSetup, SetupRunner, failure_of
from objstore.setup.store_services import StoreServices

__all__ = ["apply_at_start", "setup_runner"]

_log = structlog.get_logger("objstore.node")


def setup_runner(backend: Backend, path: RequestPath) -> SetupRunner:
    gateway, parts, services = path.gateway, path.parts, path.gateway.services
    root = gateway.identities.caller_of(gateway.identities.root.access_key)

    def call(bucket: BucketRecord) -> Call:
        bucket = replace(bucket, policy=b"")  # It cannot bind the file that may replace it.
        now, scope = parts.clock.now(), {"scheme": "https", "headers": []}
        context = AdminPrincipal(root, now, scope, gateway.edge.region).context(
            "HeadBucket", bucket
        )
        permits = Permits(context, services.lists.find_version, services.applied_encryption.find)
        return Call(root.identity, now, bucket=bucket, permission=permits)

    def has_account(account_id: str) -> bool:
        """The directory knows an account of the settings only after it has got an IAM record."""
        names = (account.name for account in backend.settings.access.users)
        is_configured = any(account_id_of(account_named(name)) == account_id for name in names)
        return is_configured or gateway.directory.account_numbered(account_id) is not None

    store = StoreServices(
        root=root,
        call=call,
        handlers=services.handlers(),
        control=parts.control,
        directory=gateway.directory,
        has_account=has_account,
        registry=gateway.registry,
        keys=gateway.keys,
        buckets=services.buckets,
        configurations=services.configurations,
        inventories=services.inventories,
        schedules=Schedules(parts.control, gateway.registry),
        targets=services.targets,
        windows=restore_windows(path),
    )
    return SetupRunner(store, "" if backend.peers is None else backend.peers.address)


async def apply_at_start(
    process: Process, backend: Backend, path: RequestPath, setup: Setup, started_at: Instant
) -> str:
    """Return a line for the banner. Raises `StartupError` if the file is invalid, or fails on a store that has no content."""
    path.readiness.step = "applying the setup file"
    runner = setup_runner(backend, path)
    try:
        line = _report(await retrying(partial(runner.apply_at_start, setup)))
    except (OutdatedSetup, UpgradeIncomplete) as error:
        line = _report_failure(str(error))
    except SetupConflict as error:
        if not await runner.has_content(started_at):
            raise
        line = _report_failure(f"it conflicts with the store: {'; '.join(error.causes)}")
    except ObjstoreError as error:
        if not await runner.has_content(started_at):
            cause = f"the setup file was not applied completely: {failure_of(error)}"
            raise StartupError(cause, next_step="remove the cause, and start again") from error
        line = _report_failure(f"its run failed: {failure_of(error)}")
    await SetupMonitor(runner, setup, backend.settings.s3.setup_file).start(process)
    return line


def _report(plan: Plan | None) -> str:
    if plan is None:
        return "Setup file    already applied"
    for change in plan.changes:
        _log.info("setup_changed", action=change.action, subject=f"{change.section}.{change.name}")
    for warning in plan.warnings:
        _log.warning("setup_file_warning", warning=warning)
    count = counted(len(plan.changes), "change")
    return " ".join([f"Setup file    applied with {count}.", *plan.messages()])


def _report_failure(cause: str) -> str:
    step = "update this node's file, or run `objstore-node apply FILE` if it is right"
    _log.warning("setup_file_not_applied", cause=cause, next_step=step)
    return f"NOT APPLIED   the setup file: {cause}; {step}"
