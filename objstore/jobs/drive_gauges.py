"""Room on the drives, for whoever watches them: asked now and then, so that a drive that hangs never holds up a scrape."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec

from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.observability.metrics import Metrics
from objstore.storage.drive import Drive, DriveUsage

__all__ = ["DriveGauges"]

_EVERY_S: Final = 15.0
_ANSWER_S: Final = 5.0
_NO_ROOM: Final = DriveUsage(0, 0, 0, 0, 0, 0)
_VALUES: Final[dict[str, Callable[[DriveUsage], float]]] = {
    "objstore_drive_up": lambda usage: float(usage.total_bytes > 0),
    "objstore_drive_size_bytes": lambda usage: usage.total_bytes,
    "objstore_drive_free_bytes": lambda usage: usage.free_bytes,
    "objstore_drive_reserve_bytes": lambda usage: usage.reserve_bytes,
    "objstore_drive_free_inodes": lambda usage: usage.free_files,
    "objstore_drive_errors": lambda usage: usage.errors_count,
}


class DriveGauges:
    """Keeps what each drive answered last."""

    def __init__(self, drives: Mapping[DriveId, Drive], metrics: Metrics) -> None:
        self._drives = drives
        self._found: dict[DriveId, DriveUsage] = {}
        for name, value in _VALUES.items():
            metrics.show(name, partial(self._read, value))

    async def run(self) -> None:
        """Ask all drives again and again."""
        while True:
            await self.ask()
            await asyncio.sleep(_EVERY_S)

    async def ask(self) -> None:
        """Ask each drive once; one without an answer is not in service."""
        slots = list(self._drives)
        answers = await asyncio.gather(*map(self._usage, slots))
        self._found = dict(zip(slots, answers, strict=True))

    async def _usage(self, slot: DriveId) -> DriveUsage:
        try:
            async with asyncio.timeout(_ANSWER_S):
                return await self._drives[slot].usage()
        except (ObjstoreError, TimeoutError):
            before = self._found.get(slot, _NO_ROOM)
            return msgspec.structs.replace(_NO_ROOM, errors_count=before.errors_count)

    def _read(self, value: Callable[[DriveUsage], float]) -> dict[str, float]:
        return {str(slot): value(usage) for slot, usage in self._found.items()}
