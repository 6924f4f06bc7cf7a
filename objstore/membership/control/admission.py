"""Admission of a new node to a cluster with fewer than three data nodes, where it needs no `cluster add`.

Such a node becomes part of every quorum, so a join that fails must not count. The node registers as `NEW`, and admits itself
when its etcd has caught up as a learner. A marker file tells it from a node that waits for an operator.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

import aiofiles.os
import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import NEW, NodeRecord, list_nodes, record_node
from objstore.metadata.nodes.bootstrap import FOUNDED
from objstore.model.names import NodeId
from objstore.replication.data_rings import open_rings

__all__ = ["Admission"]

_SMALL_CLUSTER: Final = 3

_log = structlog.get_logger("objstore.cluster")


class Admission:
    """The admission of this node."""

    def __init__(self, control: ControlStore, node: NodeId, address: str, folder: Path) -> None:
        self._address = address
        self._control = control
        self._node = node
        self._marker = folder / "admission"

    async def begin(self) -> bool:
        """Return whether this node must register as `NEW`. Call before it registers."""
        nodes = await list_nodes(self._control)
        is_new = self._node not in nodes or not nodes[self._node].address
        is_new &= all(
            record.address != self._address for record in nodes.values()
        )  # Not a replacement.
        is_small = sum(record.is_data_node for record in nodes.values()) < _SMALL_CLUSTER
        if not (is_new and is_small and await self._control.list(FOUNDED, limit=1)):
            return False
        await aiofiles.os.makedirs(self._marker.parent, 0o700, exist_ok=True)
        await asyncio.to_thread(self._marker.touch)
        return True

    async def is_pending(self) -> bool:
        if not await aiofiles.os.path.exists(self._marker):
            return False
        record = (await list_nodes(self._control)).get(self._node)
        return record is not None and record.out == NEW

    async def finish(self) -> None:
        """Let the node receive data, unless an operator has decided otherwise. Raises `Unavailable`."""

        def admitted(record: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(record, out="") if record.out == NEW else record

        if await aiofiles.os.path.exists(self._marker):
            await record_node(self._control, self._node, admitted)
            await open_rings(self._control, ())
            await aiofiles.os.unlink(self._marker)
            _log.info("node_admitted")
