"""Admission of a new node to a cluster with fewer than three data nodes, where it needs no `cluster add`.

Such a node becomes part of every quorum, so a join that fails must not count. The node registers as `NEW`, and admits itself
when its etcd has caught up as a learner. A marker file tells it from a node that waits for an operator. An initial node of a
converted standalone store already has a vote in etcd, and admits itself when the other initial nodes have registered.

A node that holds data is never new, although the node of a standalone store has no address before its first start in a cluster.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.folder_io import in_folder
from objstore.cluster.nodes import NEW, NodeRecord, list_nodes, record_node
from objstore.cluster.stored_rings import holds_data
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.model.errors import Unavailable
from objstore.model.names import NodeId
from objstore.operating_system.hung_directories import attempt
from objstore.replication.data_rings import open_rings

__all__ = ["Admission"]

_SMALL_CLUSTER_NODES: Final = 3
"""A cluster with fewer data nodes than this admits a new node without `cluster add`."""

_log = structlog.get_logger("objstore.cluster")


class Admission:
    """Holds this node back as `NEW` when it joins a small cluster, and admits it when its etcd member works."""

    def __init__(self, control: ControlStore, node: NodeId, address: str, folder: Path) -> None:
        self._address = address
        self._control = control
        self._node = node
        self._marker = folder / "admission"

    async def begin(self) -> bool:
        """Return whether this node must register as `NEW`, and if so create the marker file. Call before it registers."""
        if await holds_data(self._control, self._node):
            return False
        nodes = await list_nodes(self._control)
        is_replacement = any(
            record.address == self._address and record.out != NEW for record in nodes.values()
        )
        has_registered = self._node in nodes and bool(nodes[self._node].address)
        if has_registered or is_replacement:
            return False
        data_nodes = [record for record in nodes.values() if record.is_data_node]
        if len(data_nodes) >= _SMALL_CLUSTER_NODES:
            return False
        if not await self._control.list(FOUNDED, limit=1):
            return (
                False  # The catalog has not been bootstrapped, so this is one of the first nodes.
            )
        await asyncio.to_thread(attempt, self._marker, self._mark)
        return True

    def _mark(self) -> None:
        """Create the marker file. Blocks."""
        self._marker.parent.mkdir(0o700, parents=True, exist_ok=True)
        self._marker.touch()

    async def _is_marked(self) -> bool:
        """Return whether the marker file exists. Raises `TimeoutError` if its drive hangs."""
        return await in_folder(self._marker.parent, partial(os.path.exists, self._marker))

    async def is_pending(self) -> bool:
        """Return whether this node is still `NEW` and will admit itself. False if the drive with the marker hangs."""
        with suppress(TimeoutError):
            return await self._is_new() and await self._is_marked()
        return False

    async def _is_new(self) -> bool:
        """Return whether this node's record says `NEW`."""
        record = (await list_nodes(self._control)).get(self._node)
        return record is not None and record.out == NEW

    async def finish(self) -> None:
        """Let the node receive data, unless an operator has decided otherwise. Raises `Unavailable`."""

        def admitted(record: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(record, out="") if record.out == NEW else record

        try:
            if await self._is_marked():
                await record_node(self._control, self._node, admitted)
                await open_rings(self._control, ())
                await in_folder(self._marker.parent, self._marker.unlink)
                _log.info("node_admitted")
        except TimeoutError as error:
            if await self._is_new():  # Otherwise the member may just have left that drive.
                raise Unavailable("the drive with the admission marker does not respond") from error
