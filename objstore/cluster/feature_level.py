"""The level by which all nodes speak, so that two versions can run side by side.

A version may know commands, fields and formats that the one before it does not know. It uses them only when the level says that
every node knows them. The level rises when the last node can, never falls, and is known to whoever starts: a program that cannot
speak it is refused before it reads anything wrong.

    1    nodes have names
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import NodeRecord, list_nodes, record_node
from objstore.model.errors import LevelTooHigh
from objstore.model.names import NodeId

__all__ = ["LEVEL_KEY", "OWN_LEVEL", "join_level", "require_level"]

LEVEL_KEY: Final = "level"
OWN_LEVEL: Final = 1
"""The highest level that this program can speak."""


async def require_level(control: ControlStore, *, own: int = OWN_LEVEL) -> None:
    """Raise `LevelTooHigh` where the nodes already speak a level that this program does not know."""
    await _read(control, own)


async def join_level(control: ControlStore, node_id: NodeId, *, own: int = OWN_LEVEL) -> int:
    """Record what a node can speak, raise the level as far as all can, and return it. Raises `LevelTooHigh`."""

    def speaks(record: NodeRecord) -> NodeRecord:
        return msgspec.structs.replace(record, level=own)

    known = (await list_nodes(control)).get(node_id)
    is_news = known is None or known.level != own
    if is_news:
        await record_node(control, node_id, speaks)
    while True:
        level, revision = await _read(control, own)
        possible = min(record.level for record in (await list_nodes(control)).values())
        risen = max(level, possible)
        if risen == level and not is_news:
            return level
        # Also where it stays: whoever raises it at this moment has counted without this node, and has to count again.
        data = b"%d" % risen
        if await control.put(LEVEL_KEY, data, expected_revision=revision) is not None:
            return risen


async def _read(control: ControlStore, own: int) -> tuple[int, int]:
    """Return the level and the revision of its item."""
    item = await control.get(LEVEL_KEY)
    if item is None:
        return 0, 0
    if int(item.value) > own:
        raise LevelTooHigh(
            "the nodes of this store speak a newer level", level=int(item.value), own=own
        )
    return int(item.value), item.revision
