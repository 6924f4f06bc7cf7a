"""Offline mode: a node that an admin command opens on a stopped store. It runs no job that the command does not ask for."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from objstore.cluster.control.overlay_store import OverlayControlStore
from objstore.jobs.drive_gauges import DriveGauges
from objstore.jobs.job import Job
from objstore.jobs.key_monitor import KeyMonitor
from objstore.server.backends.interface import Backend
from objstore.server.recorded_settings import with_recorded_settings
from objstore.server.request_path import Mode

__all__ = ["offline_backend", "read_status_once"]

_STATUS_JOBS: Final = (DriveGauges, KeyMonitor)
"""Jobs that write nothing, and only collect what `status` shows."""


async def offline_backend(backend: Backend, mode: Mode) -> Backend:
    """Apply the settings of the last server. For a reading command, keep all changes of the control store in memory."""
    control = backend.control
    if mode is Mode.OFFLINE_READ:
        control = OverlayControlStore(control, await control.revision())
    settings = await with_recorded_settings(control, backend.settings)
    return replace(backend, control=control, settings=settings)


async def read_status_once(jobs: Sequence[Job]) -> None:
    for job in jobs:
        if isinstance(job, _STATUS_JOBS):
            await job.work()
