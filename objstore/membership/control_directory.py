"""The control directory of a node: the etcd mirror file and the data of its etcd member.

Both are in the first directory. While its drive is away the file goes on in a temporary folder, so that the node serves what it
has on other drives and on other nodes; its etcd ends, and the others do without it. Both come back with the drive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic
from typing import Final, Self

import aiofiles.os
import apsw
import structlog

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.drives.directories import DataDirectory
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.storage.scratch_folder import ScratchFolder
from objstore.tasks import TaskScope

__all__ = ["ControlDirectory", "control_task"]

ETCD_FOLDER: Final = "etcd/data"
JOIN_S: Final = 30.0
"""After so long the own etcd begins on a drive that came back blank, unless somebody calls `join` before."""
REST_S: Final = 60.0
"""After so long a file that could not be written is tried again on a drive that is in service."""

_log = structlog.get_logger("objstore.cluster")


def control_task(loop: Callable[..., Coroutine[None, None, None]], *arguments: object) -> TaskScope:
    """Return the scope of a control store loop. It is restarted even during the node's start, which may wait for it."""
    return TaskScope("control_task_failed", restarts_max=inf).add(partial(loop, *arguments))


class ControlDirectory:
    """`ControlOnDrives` of a node that has one file; an async context manager that removes what was temporary."""

    generation = 0

    def __init__(
        self,
        control: EtcdMirror,
        folder: Path,
        following: TaskScope,
        member: TaskScope | None,
    ) -> None:
        self.control = control
        self.revision, self.get, self.list = control.revision, control.get, control.list
        self.put, self.delete, self.watch = control.put, control.delete, control.watch
        self.site: DataDirectory | None = None
        """The first directory, once it is open."""
        self._folder = folder
        self._following = following
        self._member = member
        self._temporary: ScratchFolder | None = None
        self._left_at = 0.0
        self._leaving: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        if self._leaving is not None:
            await asyncio.wait([self._leaving])
        self._forget_temporary()

    @property
    def has_majority(self) -> bool:
        """See `ControlOnDrives`: what is on a drive that is back stays there, also where that cannot be written down yet."""
        return False

    def lose(self, name: str) -> None:
        if self.site is not None and name == self.site.drive_id:
            self.leave()

    def leave(self) -> None:
        """Begin to do without the first directory; tried again with the next call where that fails."""
        if self._temporary is None and (self._leaving is None or self._leaving.done()):
            self._leaving = asyncio.get_running_loop().create_task(self._leave())
            self._leaving.add_done_callback(_log_failure)

    def was_full(self, name: str) -> bool:
        """See `ControlOnDrives`: the drive is in service, and the file had to leave it."""
        is_here = self.site is not None and name == self.site.drive_id
        return is_here and self._temporary is not None and monotonic() >= self._left_at + REST_S

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        del path, instead_of
        if self.site is None or name != self.site.drive_id:
            return
        if self._leaving is not None:
            await asyncio.wait([self._leaving])
        if self._temporary is None:
            return
        with suppress(FileExistsError):
            await aiofiles.os.mkdir(self._folder, 0o700)
        try:
            await self._move(self._folder)
        except apsw.Error as error:
            raise DriveUnavailable(
                "the control store cannot be written to this directory", drive=str(self._folder)
            ) from error
        self._forget_temporary()
        # One with data may be needed for a majority. A blank one takes it away for a moment when it joins, and the return of the
        # drive has to be written down before that.
        is_blank = not await aiofiles.os.path.exists(self._folder / ETCD_FOLDER)
        asyncio.get_running_loop().call_later(JOIN_S if is_blank else 0.0, self.join)
        _log.info("control_returned", folder=str(self._folder))

    async def begin_anew(self, prepare: Callable[[], None], *, wait_s: float = 0.0) -> None:
        """Read everything from etcd anew, after something was done to what the own etcd has on its drive.

        That begins again after so long at the latest, or with `join`.
        """
        await self._following.end()
        if self._member is not None:
            await self._member.end()
        try:
            await asyncio.to_thread(prepare)
        finally:
            self.control.reconnect()
            self._following.begin()
            asyncio.get_running_loop().call_later(wait_s, self.join)

    def join(self) -> None:
        """Let the own etcd run, if there is one, and a drive for it."""
        is_leaving = self._leaving is not None and not self._leaving.done()
        if self._member is not None and self._temporary is None and not is_leaving:
            self._member.begin()

    async def _leave(self) -> None:
        if self._member is not None:
            await self._member.end()
        temporary = await asyncio.to_thread(ScratchFolder)
        try:
            await self._move(temporary.path)
        except (ObjstoreError, apsw.Error, OSError) as error:
            _log.warning("control_cannot_leave", folder=str(self._folder), cause=str(error))
            temporary.close()
            return
        self._temporary, self._left_at = temporary, monotonic()
        _log.warning("control_left", folder=str(self._folder))

    async def _move(self, folder: Path) -> None:
        await self._following.end()
        try:
            await self.control.move_to(folder / CONTROL_FILE_NAME)
        finally:
            self._following.begin()

    def _forget_temporary(self) -> None:
        temporary, self._temporary = self._temporary, None
        if temporary is not None:
            temporary.close()


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        _log.error("control_task_failed", exc_info=error)
