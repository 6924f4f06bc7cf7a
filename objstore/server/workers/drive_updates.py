"""Drive updates between the main process and its workers.

The main process monitors the directories. A worker that kept using a removed drive would count shards in a wiped directory as
stored, so every change is sent to all workers, and one that does not apply it in time is restarted. If a drive fails in a worker,
the main process takes it out of service for all. Each process suspends hanging drives by itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.drive_list import OFFLINE, PublishedDirectory
from objstore.drive_management.monitoring.slow_drive_detection import DriveJudge
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.operating_system.hung_directories import attempt_untested
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import Changes, Pacer, supervise
from objstore.storage.drive import Drive
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.slow_drive_rules import DriveReport
from objstore.storage.system_calls import System

__all__ = ["GET_DIRECTORIES", "SET_DIRECTORIES", "FollowedDirectories", "register_drive_failures"]

REPORT_EVERY_S: Final = 0.2


class FailedDrive(msgspec.Struct, frozen=True, array_like=True):
    """A drive that failed under a worker."""

    drive_id: DriveId
    cause: str


GET_DIRECTORIES: Final = Method[None, list[PublishedDirectory]]("worker.sites", 20.0)
"""Called by a worker that starts."""
SET_DIRECTORIES: Final = Method[list[PublishedDirectory], bool](
    "worker.sites", 5.0, is_control=True
)
"""Called by the main process: see `FollowedDirectories.take`."""
DRIVE_FAILED: Final = Method[FailedDrive, None]("worker.drive-failed", 10.0)


def register_drive_failures(router: Router, directories: DataDirectories) -> None:
    async def retire(failed: FailedDrive) -> None:
        for site in directories.listed:
            if site.drive is not None and site.drive.drive_id == failed.drive_id:
                site.drive.retire(failed.cause)

    router.register(DRIVE_FAILED, retire)


class FollowedDirectories:
    """The drives as a worker has them; `drives` follows what becomes of them."""

    def __init__(
        self, *, cluster_id: str, clock: Clock, settings: DriveSettings, system: System
    ) -> None:
        self.drives: dict[DriveId, Drive] = {}
        self.judge = DriveJudge(self.drives)
        self._join = partial(
            PosixDrive.join, cluster_id=cluster_id, clock=clock, settings=settings, system=system
        )
        self._known: dict[DriveId, PublishedDirectory] = {}
        self._taking = asyncio.Lock()
        self._failures = Changes()

    async def take(self, sites: Sequence[PublishedDirectory]) -> bool:
        """Take news; tell whether every drive that is in service could be opened, which may be tried again."""
        async with self._taking:
            places = (msgspec.structs.replace(site, report=DriveReport()) for site in sites)
            changed = [site for site in places if self._known.get(site.slot) != site]
            # First what must not be used any more: opening another drive may take a while.
            for site in changed:
                self._put(site, OfflineDrive(site.slot, site.cause or OFFLINE))
            for site in changed:
                if not site.cause:
                    await self._open(site)
            for site in sites:
                if isinstance(drive := self.drives[site.slot], PosixDrive):
                    drive.take_report(site.report)
            return all(site.slot in self._known for site in sites)

    def in_service(self) -> list[PosixDrive]:
        return [drive for drive in self.drives.values() if isinstance(drive, PosixDrive)]

    async def watch(self, main: Client) -> None:
        """Suspend drives that hang, tell the main process of those that fail; until cancelled."""
        await supervise(self.judge.run, partial(self._report_failures, main))

    async def _report_failures(self, main: Client) -> None:
        pacer = Pacer(self._failures)
        while True:
            failed = [drive for drive in self.in_service() if drive.failure]
            for drive in failed:
                with suppress(ObjstoreError):
                    await DRIVE_FAILED.call(main, FailedDrive(drive.drive_id, drive.failure))
            await pacer.pause(REPORT_EVERY_S, is_quiet=not failed)

    def close(self) -> None:
        for drive in self.in_service():
            drive.close()

    async def _open(self, site: PublishedDirectory) -> None:
        directory = Path(site.directory)
        join = partial(self._join, directory)
        try:
            drive = await asyncio.to_thread(attempt_untested, directory, join, PosixDrive.close)
        except (DriveUnavailable, TimeoutError) as error:
            self._put(site, OfflineDrive(site.slot, str(error)))
            del self._known[site.slot]
            return
        if drive.drive_id == site.drive_id:
            drive.on_failure = self._failures.notify
            self._put(site, drive)
        else:
            drive.close()
            del self._known[site.slot]

    def _put(self, site: PublishedDirectory, drive: Drive) -> None:
        before = self.drives.get(site.slot)
        self.drives[site.slot] = drive
        self._known[site.slot] = site
        if isinstance(before, PosixDrive):
            before.close(cancels=False)
