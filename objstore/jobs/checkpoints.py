"""Checkpoints of long jobs: items `jobs/<kind>-<run>` of the control store, which outlive the node that wrote them."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.model.names import NodeId
from objstore.model.versioned import RecordCodec

__all__ = ["Checkpoint", "last_checkpoint", "save_checkpoint"]

JOBS: Final = "jobs/"


class Checkpoint(msgspec.Struct, frozen=True, array_like=True):
    """The progress of one run of a job."""

    kind: str
    node_id: NodeId = NodeId("")
    """The node that wrote the checkpoint."""
    position: bytes = b""
    """Its format depends on the kind."""
    is_done: bool = False


_CODEC: Final = RecordCodec(Checkpoint, version=1)


async def save_checkpoint(control: ControlStore, run: int, checkpoint: Checkpoint) -> None:
    await control.put(f"{JOBS}{checkpoint.kind}-{run:08d}", _CODEC.encode(checkpoint))


async def last_checkpoint(control: ControlStore, kind: str) -> Checkpoint | None:
    """Return the checkpoint of the run with the highest number."""
    items = await control.list(f"{JOBS}{kind}-")
    return _CODEC.decode(items[-1].value) if items else None
