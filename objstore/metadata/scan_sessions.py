"""The reference scans that this process serves. Their steps run on their own threads, so no lookup waits for one."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import apsw

from objstore.metadata.sqlite.reference_scan_by_page import ReferencePages, ScanRequest, ScanStep
from objstore.model.errors import DriveUnavailable, NotLeader, ObjstoreError
from objstore.model.names import PartitionId
from objstore.runtime import timeouts
from objstore.runtime.threads import ThreadCall, Threads

__all__ = ["ScanSessions"]

IDLE_S: Final = 600.0
SESSIONS_MAX: Final = 4


class _Session(NamedTuple):
    pages: ReferencePages
    next_step: int
    expiry: asyncio.TimerHandle


class ScanSessions:
    """Keeps each scan between its steps. A scan ends with any error, with a repeated step, and when it is idle."""

    def __init__(self, path_of: Callable[[PartitionId], Path]) -> None:
        """`path_of` returns the catalog file that leads a partition, or raises the catalog's error if none does."""
        self._path_of = path_of
        self._sessions: dict[bytes, _Session] = {}
        self._threads = Threads(SESSIONS_MAX, "scan")

    async def step(self, request: ScanRequest) -> ScanStep:
        session = self._end(request.scan_id)
        if not request.step:
            pages = self._begin(request.partitions)
        elif session is not None and session.next_step == request.step:
            pages = session.pages
        else:
            return ScanStep()
        call = ThreadCall(pages.step)
        try:
            self._threads.submit(call)
            result = await asyncio.wait_for(call.future, timeouts.current.retry_s)
        except (ObjstoreError, apsw.Error, OSError, RuntimeError, ValueError):
            return ScanStep()  # The walk by key reports the fault, and tries other replicas.
        if result.partitions and not result.is_last:
            if len(self._sessions) >= SESSIONS_MAX:
                self._end(next(iter(self._sessions)))
            expiry = asyncio.get_running_loop().call_later(IDLE_S, self._end, request.scan_id)
            self._sessions[request.scan_id] = _Session(pages, request.step + 1, expiry)
        return result

    def _begin(self, partitions: list[PartitionId]) -> ReferencePages:
        path, in_file = self._path_of(partitions[0]), []
        for partition in partitions:
            with suppress(DriveUnavailable, NotLeader):
                if self._path_of(partition) == path:
                    in_file.append(partition)
        return ReferencePages(path, in_file)

    def _end(self, scan_id: bytes) -> _Session | None:
        if (session := self._sessions.pop(scan_id, None)) is not None:
            session.expiry.cancel()
        return session
