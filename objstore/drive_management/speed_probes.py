"""Speed probes. They give every drive and link the same work, so that idle and avoided ones can be compared too."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Final

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import ObjstoreError
from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import time_test_file
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import BulkMethod
from objstore.sqlite.ballast import SUFFIX
from objstore.storage.atomic_files import replace_file
from objstore.storage.latency import OPERATION_BYTES_MIN, Flow
from objstore.storage.layout import TMP_NAME
from objstore.storage.posix_drive import PosixDrive
from objstore.storage.slow_drive_rules import Retest

__all__ = ["ECHO", "probe_drive", "probe_link", "retest_drive"]

ECHO: Final = BulkMethod[None, None]("link.echo", 10.0, is_control=True)
"""Returns its payload. As a control method, it does not wait behind shards."""
_ECHO_BYTES: Final = 512 * KIB
_ECHO_S_MAX: Final = 3.0
_ROUND_TRIPS: Final = 10
"""What TCP's slow start needs for an echo. They are not counted, so that a distant node is not slow."""
_DISTANCE_S_MAX: Final = 0.04
"""A longer round trip is taken for the queue of a narrow link or of a busy node, and is excused only once."""
_LINK_COST_MIN: Final = 0.001
_FREE_BYTES_MIN: Final = 16 * MIB
_RETEST_NAME: Final = "retest"
_HEADER_BYTES: Final = 4 * KIB


async def probe_drive(drive: PosixDrive, *, writes: bool) -> float:
    """Return the seconds per MiB, including what else the drive has written meanwhile, or 0 after an error."""

    def measure(size_bytes: int) -> float:
        before = drive.writes.moved_bytes
        took_s = time_test_file(drive.directory / TMP_NAME, size_bytes)
        return took_s * MIB / (2 * MIB + drive.writes.moved_bytes - before)

    with suppress(ObjstoreError, OSError):
        has_space = (await drive.usage()).takes(_FREE_BYTES_MIN)
        if not writes:
            return await drive.run(lambda: _time_read(drive.directory, may_fill=has_space))
        return await drive.run(lambda: measure(MIB if has_space else 0))
    return 0.0


async def retest_drive(drive: PosixDrive) -> Retest:
    """Time one write and one read with the steps that a shard needs. Return zeros after an error.

    Their size is the one that `Flow` counts for every smaller operation, so no request has a higher cost per MiB.
    """
    path = drive.directory / TMP_NAME / _RETEST_NAME

    def cost_of(operation: Callable[[], object], flow: Flow) -> float:
        before, begun_s = flow.moved_bytes, monotonic()
        operation()
        return (monotonic() - begun_s) * MIB / (OPERATION_BYTES_MIN + flow.moved_bytes - before)

    def read() -> None:
        with path.open("rb", buffering=0) as file:
            file.read(_HEADER_BYTES)
            file.read(OPERATION_BYTES_MIN)

    def measure(size_bytes: int) -> Retest:
        data = os.urandom(size_bytes)
        try:
            write_cost = cost_of(lambda: replace_file(path, data), drive.writes)
            with path.open("rb") as file:
                machine.forget_pages(file.fileno())
            return Retest(read=cost_of(read, drive.reads), write=write_cost)
        finally:
            path.unlink(missing_ok=True)

    with suppress(ObjstoreError, OSError):
        has_space = (await drive.usage()).takes(_FREE_BYTES_MIN)
        return await drive.run(lambda: measure(OPERATION_BYTES_MIN if has_space else _HEADER_BYTES))
    return Retest()


def _time_read(directory: Path, *, may_fill: bool) -> float:
    """Read from the catalog's ballast file, whose content does not matter. Only blocks that were written come from the drive."""
    with (directory / f"{CATALOG_FILE_NAME}{SUFFIX}").open("r+b", buffering=0) as file:
        if may_fill and machine.read_at(file.fileno(), KIB, MIB - KIB) == bytes(KIB):
            file.write(os.urandom(MIB))
            machine.sync_content(file.fileno())
        machine.forget_pages(file.fileno())
        begun_s = monotonic()
        machine.read_at(file.fileno(), MIB, 0)
        return monotonic() - begun_s


async def probe_link(peers: Sequence[RemoteNode]) -> float:
    """Return the seconds per MiB to the better of two other nodes. With only one, either end could be at fault."""
    if len(peers) <= 1:
        return _LINK_COST_MIN
    return min(await asyncio.gather(*map(_echo, random.sample(peers, 2))))


async def _echo(peer: RemoteNode) -> float:
    clock = asyncio.get_running_loop().time

    async def timed(size_bytes: int) -> float:
        begun_s = clock()
        with suppress(TimeoutError):
            async with asyncio.timeout(_ECHO_S_MAX):
                await ECHO.call(peer, None, [bytes(size_bytes)])
        return clock() - begun_s

    with suppress(ObjstoreError):  # The failure detector judges a node that does not respond.
        round_trip_s = min([await timed(0) for _ in range(2)])
        excused_s = round_trip_s + _ROUND_TRIPS * min(round_trip_s, _DISTANCE_S_MAX)
        return max(_LINK_COST_MIN, await timed(_ECHO_BYTES) - excused_s)
    return _LINK_COST_MIN
