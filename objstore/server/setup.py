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
from objstore.setup.runner import SetupRunner, failure_of
from objstore.setup.start_rules import OutdatedSetup
from objstore.setup.store_services import StoreServices

__all__ = ["apply_at_start", "setup_runner"]

_log = structlog.get_logger("objstore.node")


def setup_runner(backend: Backend, path: RequestPath) -> SetupRunner:
    """Return a runner that applies setup files through this node's services, on root's behalf."""
    gateway = path.gateway
    services = gateway.services
    control = path.parts.control
    root = gateway.identities.caller_of(gateway.identities.root.access_key)

    def root_call(bucket: BucketRecord) -> Call:
        """Return the context of an S3 request that root makes on the bucket, as if the bucket had no policy."""
        # A Deny in the present policy must not block the file that may replace it.
        bucket = replace(bucket, policy=b"")
        now = path.parts.clock.now()
        http_scope = {"scheme": "https", "headers": []}
        principal = AdminPrincipal(root, now, http_scope, gateway.edge.region)
        context = principal.context("HeadBucket", bucket)
        permits = Permits(context, services.lists.find_version, services.applied_encryption.find)
        return Call(root.identity, now, bucket=bucket, permission=permits)

    def has_account(account_id: str) -> bool:
        """Return whether the settings or the IAM directory have an account with this ID of 12 digits."""
        # The directory knows an account from the settings only after that account has got an IAM record.
        for account in backend.settings.access.users:
            if account_id_of(account_named(account.name)) == account_id:
                return True
        return gateway.directory.account_numbered(account_id) is not None

    store = StoreServices(
        root=root,
        root_call=root_call,
        handlers=services.handlers(),
        control=control,
        directory=gateway.directory,
        has_account=has_account,
        registry=gateway.registry,
        keys=gateway.keys,
        buckets=services.buckets,
        configurations=services.configurations,
        inventories=services.inventories,
        schedules=Schedules(control, gateway.registry),
        targets=services.targets,
        windows=restore_windows(path),
    )
    peer_address = "" if backend.peers is None else backend.peers.address
    return SetupRunner(store, peer_address)


async def apply_at_start(
    process: Process, backend: Backend, path: RequestPath, setup: Setup, started_at: Instant
) -> str:
    """Apply the node's setup file if the start rules allow it, and start its monitor. Return a line for the startup banner.

    An invalid file raises `StartupError`, and so stops the start. A conflict or a failed write does so only if the store has no
    content yet. Any other store is served with the setup that it has.
    """
    path.readiness.step = "applying the setup file"
    runner = setup_runner(backend, path)
    try:
        plan = await retrying(partial(runner.apply_at_start, setup))
    except (OutdatedSetup, UpgradeIncomplete) as error:
        banner_line = _report_not_applied(str(error))
    except SetupConflict as error:
        if not await runner.has_content(started_at):
            raise
        banner_line = _report_not_applied(f"it conflicts with the store: {'; '.join(error.causes)}")
    except ObjstoreError as error:
        if not await runner.has_content(started_at):
            cause = f"the setup file was not applied completely: {failure_of(error)}"
            raise StartupError(cause, next_step="remove the cause, and start again") from error
        banner_line = _report_not_applied(f"its run failed: {failure_of(error)}")
    else:
        banner_line = _report_applied(plan)
    monitor = SetupMonitor(runner, setup, backend.settings.s3.setup_file)
    await monitor.start(process)
    return banner_line


def _report_applied(plan: Plan | None) -> str:
    """Log the changes and warnings of a run, and return its line for the banner. `plan` is None if no run was needed."""
    if plan is None:
        return "Setup file    already applied"
    for change in plan.changes:
        _log.info("setup_changed", action=change.action, subject=f"{change.section}.{change.name}")
    for warning in plan.warnings:
        _log.warning("setup_file_warning", warning=warning)
    count = counted(len(plan.changes), "change")
    return " ".join([f"Setup file    applied with {count}.", *plan.messages()])


def _report_not_applied(cause: str) -> str:
    """Log why the start has not applied the setup file, and return a line for the banner that says the same."""
    next_step = "update this node's file, or run `objstore-node apply FILE` if it is right"
    _log.warning("setup_file_not_applied", cause=cause, next_step=next_step)
    return f"NOT APPLIED   the setup file: {cause}; {next_step}"
