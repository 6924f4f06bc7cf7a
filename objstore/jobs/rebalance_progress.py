"""What people see and say of a move of data: the item `jobs/move-<ring>` for each, and the pace of all.

The mover writes how far it is; whoever looks after the store writes how much of the time it may take. 0 stops it, and it says
so when it stands still.
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.metadata.coordinator.jobs import JOBS, JobRecord, decode_job, encode_job
from objstore.model.names import NodeId

__all__ = [
    "THROTTLE_DEFAULT",
    "MoveProgress",
    "note_progress",
    "read_progress",
    "read_throttle",
    "set_throttle",
]

KIND: Final = "move"
THROTTLE_DEFAULT: Final = 50
_PACE: Final = "data/pace"


class MoveProgress(msgspec.Struct, frozen=True, kw_only=True):
    """How far the data is on its way to where a ring has it."""

    ring_version: int
    partitions_done: int = 0
    """Of the walk that is under way."""
    partitions: int = 0
    urgency: str = ""
    """What is moved at the moment."""
    moved: int = 0
    """Extents."""
    moved_bytes: int = 0
    waiting: int = 0
    """Extents that could not be moved; they are tried again."""
    is_stopped: bool = False
    is_done: bool = False


async def note_progress(control: ControlStore, node: NodeId, progress: MoveProgress) -> None:
    """Write down how far a move is."""
    job = JobRecord(KIND, node, msgspec.json.encode(progress), progress.is_done)
    await control.put(f"{JOBS}{KIND}-{progress.ring_version:08d}", encode_job(job))


async def read_progress(control: ControlStore) -> MoveProgress | None:
    """Return how far the latest move is; None where there was none."""
    items = await control.list(f"{JOBS}{KIND}-")
    if not items:
        return None
    return msgspec.json.decode(decode_job(items[-1]).position, type=MoveProgress)


async def read_throttle(control: ControlStore) -> int:
    """Return how many hundredths of the time moves may take."""
    item = await control.get(_PACE)
    return THROTTLE_DEFAULT if item is None else int(item.value)


async def set_throttle(control: ControlStore, pace: int) -> None:
    """Let moves take so many hundredths of the time, from the next extent on."""
    await control.put(_PACE, b"%d" % pace)
