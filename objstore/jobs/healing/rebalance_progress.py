"""The progress of the rebalancer and the healing throttle, in the control store. A throttle of 0% pauses the rebalance."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.keys import REBALANCES, THROTTLE_KEY
from objstore.cluster.control.store import ControlStore
from objstore.jobs.heal_progress import HealProgress
from objstore.jobs.healing.throttle import THROTTLE_DEFAULT
from objstore.model.names import DriveId, NodeId
from objstore.model.plural import counted
from objstore.model.versioned import RecordCodec

__all__ = [
    "MoveProgress",
    "lack_of_space",
    "loss_advice",
    "note_progress",
    "obstacle",
    "read_progress",
    "read_throttle",
    "set_throttle",
    "space_advice",
]

KIND: Final = "move"


class Checkpoint(msgspec.Struct, frozen=True, array_like=True):
    """The stored envelope of `MoveProgress`: the item `jobs/move-<ring version>`."""

    kind: str
    node_id: NodeId = NodeId("")
    """The node that wrote the checkpoint."""
    position: bytes = b""
    """`MoveProgress` as JSON."""
    is_done: bool = False


_CODEC: Final = RecordCodec(Checkpoint, version=1)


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
    cause: str = ""
    """Why the last extent that is waiting could not be moved."""
    progress: HealProgress | None = None
    """The remaining work and time; null if the rebalance is done, or an older release runs it."""
    lost: int = 0
    """The waiting extents that are unrecoverable."""
    has_only_lost: bool = False
    """The last attempt moved everything but the unrecoverable extents."""
    superseded: str = ""
    """Names an unrecoverable version that `scrub list` omits, because it was uploaded again or dismissed."""
    missing_bytes: dict[str, int] = {}
    """For each directory that stops the rebalance, the free space that it lacks for the next move and for uploads."""
    most_free_bytes: dict[DriveId, int] = {}
    """The most space that each drive has had above its reserve. It limits what moves borrow from the margin, across restarts."""


def obstacle(progress: MoveProgress | None, ring_version: int, throttle: int) -> str:
    """Explain why the unfinished rebalance to a ring makes no progress. Return an empty string if nothing blocks it. Pure."""
    if not throttle:
        return (
            "the rebalance is paused. Resume it with `objstore-node job throttle 50`, "
            "or on the peer port of a cluster with `objstore-node cluster resume`."
        )
    if progress is None or progress.ring_version != ring_version or not progress.waiting:
        return ""
    if progress.lost == progress.waiting:
        return loss_advice(progress)
    return space_advice(progress) or (
        f"the rebalance cannot move {counted(progress.waiting, 'object or part', 'objects or parts')}: "
        f"{progress.cause or 'a drive is offline'}. "
        "Bring the offline drive or node back, replace the drive, or free space on it. "
        "Give up a lost drive with `objstore-node drive retire`, and a lost node with `objstore-node cluster remove`. "
        "The rebalance retries automatically."
    )


async def lack_of_space(control: ControlStore, ring_version: int) -> str:
    """Return `space_advice` for the rebalance to a ring."""
    move = await read_progress(control)
    return space_advice(move) if move and move.ring_version == ring_version else ""


def space_advice(progress: MoveProgress) -> str:
    """Explain which drives are down to their upload margin, or return an empty string."""
    if not progress.missing_bytes:
        return ""
    lacks = ", ".join(
        f"{directory} lacks at least {size:,} bytes"
        for directory, size in sorted(progress.missing_bytes.items())
    )
    return (
        f"the rebalance is paused to leave free space for uploads: {lacks}. Grow the filesystem, add a drive, or delete "
        "objects together with their copies and snapshots. The rebalance resumes automatically."
    )


def loss_advice(progress: MoveProgress) -> str:
    """Explain how to finish a rebalance that unrecoverable extents block."""
    what = counted(progress.lost, "unrecoverable object or part", "unrecoverable objects or parts")
    unlisted = f" The list omits {progress.superseded}, which must be deleted too."
    return (
        f"the rebalance cannot move {what}. Run `objstore-node scrub list`, then restore or delete each object. "
        f"In a versioned bucket, delete the damaged version.{unlisted if progress.superseded else ''}"
    )


async def note_progress(control: ControlStore, node: NodeId, progress: MoveProgress) -> None:
    checkpoint = Checkpoint(KIND, node, msgspec.json.encode(progress), progress.is_done)
    await control.put(f"{REBALANCES}{progress.ring_version:08d}", _CODEC.encode(checkpoint))


async def read_progress(control: ControlStore) -> MoveProgress | None:
    """Return the progress of the latest rebalance, or None if there was none."""
    items = await control.list(REBALANCES)
    if not items:
        return None
    return msgspec.json.decode(_CODEC.decode(items[-1].value).position, type=MoveProgress)


async def read_throttle(control: ControlStore) -> int:
    """Return the throttle of repair, rebuild and rebalance in percent. `throttle.duty_percent` applies it."""
    items = await control.list(THROTTLE_KEY, limit=1)  # `get` would need etcd for a missing item.
    return int(items[0].value) if items else THROTTLE_DEFAULT


async def set_throttle(control: ControlStore, percent: int) -> None:
    """Set the throttle in percent. It applies after the current step of each job."""
    await control.put(THROTTLE_KEY, b"%d" % percent)
