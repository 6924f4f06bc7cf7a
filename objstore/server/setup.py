"""Assembly of the runner of setup files, and its use at a server's start."""

from __future__ import annotations

import random
from functools import partial

import structlog
from msgspec.structs import replace

from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.keys import SETUP_KEY
from objstore.cluster.control.view import ControlView
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.model.objects import BucketRecord
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.server.backends.interface import Backend
from objstore.server.initial_buckets import retrying
from objstore.server.jobs import restore_windows
from objstore.server.request_path import Process, RequestPath
from objstore.service.permits import Permits
from objstore.service.ports import Call
from objstore.service.snapshots.schedules import Schedules
from objstore.setup.file import Setup
from objstore.setup.runner import OutdatedSetup, SetupRunner, SuspectSetup, failure_of
from objstore.setup.store import Store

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

    store = Store(
        root=root,
        call=call,
        handlers=services.handlers(),
        control=parts.control,
        directory=gateway.directory,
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
    process: Process, backend: Backend, path: RequestPath, setup: Setup
) -> str:
    """Return a line for the banner. An outdated file does not stop the start, because a cluster needs its nodes."""
    path.readiness.step = "applying the setup file"
    try:
        plan = await retrying(partial(setup_runner(backend, path).apply_at_start, setup))
    except (OutdatedSetup, UpgradeIncomplete) as error:
        step = "update this node's file, or run `objstore-node apply FILE` if it is right"
        _log.warning("setup_file_not_applied", cause=str(error), next_step=step)
        if isinstance(error, SuspectSetup):
            await _warn_until_next_run(
                process,
                backend,
                f"the setup file was not applied, and the log says why; {step}",
            )
        return f"NOT APPLIED   the setup file: {error}; {step}"
    except ObjstoreError as error:
        cause = f"the setup file was not applied completely: {failure_of(error)}"
        raise StartupError(cause, next_step="remove the cause, and start again") from error
    if plan is None:
        return "Setup file    already applied"
    for change in plan.changes:
        _log.info("setup_changed", action=change.action, subject=f"{change.section}.{change.name}")
    return " ".join(
        [f"Setup file    applied with {counted(len(plan.changes), 'change')}.", *plan.notes]
    )


async def _warn_until_next_run(process: Process, backend: Backend, text: str) -> None:
    view = ControlView(
        backend.control, SETUP_KEY, jitter=random.SystemRandom(), on_change=lambda _: None
    )
    await process.start(view.follow)
    await view.loaded.wait()
    last = view.get(SETUP_KEY)
    process.readiness.add_notice("setup", lambda: text if view.get(SETUP_KEY) == last else "")
