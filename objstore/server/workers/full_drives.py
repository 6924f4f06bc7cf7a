"""Reports of workers whose writes ran out of space. The main process purges the trash and shows the drive as full."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from objstore.model.errors import ObjstoreError
from objstore.operating_system.free_space import EXHAUSTED, ON_EXHAUSTED
from objstore.rpc.client import Client
from objstore.rpc.method import Method

__all__ = ["DRIVE_FULL", "on_drive_full", "report_full_drives"]

DRIVE_FULL: Final = Method[str, None]("worker.drive-full", 10.0)
_INTERVAL_S: Final = 1.0


async def on_drive_full(directory: str) -> None:
    EXHAUSTED.setdefault(Path(directory), 0.0)


async def report_full_drives(main: Client) -> None:
    noted = asyncio.Event()
    ON_EXHAUSTED.add(wake := partial(asyncio.get_running_loop().call_soon_threadsafe, noted.set))
    try:
        while EXHAUSTED or await noted.wait():
            noted.clear()
            for directory in tuple(EXHAUSTED):
                with suppress(ObjstoreError):
                    await DRIVE_FULL.call(main, str(directory))
                    EXHAUSTED.pop(directory, None)
            await asyncio.sleep(_INTERVAL_S)
    finally:
        ON_EXHAUSTED.remove(wake)
