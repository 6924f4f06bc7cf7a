"""Records of gateways, the nodes without directories.

A gateway deletes its record when it shuts down, and the mark-out job deletes that of a gateway that stays offline. Autoscaled
gateways therefore do not accumulate. A gateway that was only cut off writes its record again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import join_level
from objstore.cluster.nodes import GATEWAY, NODES, REMOVED, NodeRecord, list_nodes, record_node
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings
from objstore.model.errors import Unavailable
from objstore.model.names import NodeId, Zone

__all__ = ["deregister_gateway", "keep_gateway_registered", "register_gateway"]

_CHECK_S: Final = 5.0
_DEREGISTER_TIMEOUT_S: Final = 2.0


async def register_gateway(control: ControlStore, node: NodeId, cluster: ClusterSettings) -> None:
    """Write a gateway's record. Raises `StartupError` if the cluster's feature level is too high for this release."""

    def change(record: NodeRecord) -> NodeRecord:
        zone = Zone(cluster.zone) if cluster.zone else record.zone
        return msgspec.structs.replace(
            record, roles=(GATEWAY,), address=own_node(cluster), zone=zone
        )

    await record_node(control, node, change)
    await join_level(control, node)


async def keep_gateway_registered(
    control: ControlStore, node: NodeId, cluster: ClusterSettings
) -> None:
    """Write the record again whenever it was deleted. Runs until cancelled."""
    while True:
        await asyncio.sleep(_CHECK_S)
        with suppress(Unavailable):
            record = (await list_nodes(control)).get(node)
            if record is None or not record.level:
                await register_gateway(control, node, cluster)


async def deregister_gateway(control: ControlStore, node: NodeId) -> None:
    """Delete the record of a stopping gateway, unless it was removed. If etcd is down, the mark-out job does it later."""
    with suppress(Unavailable, TimeoutError):
        async with asyncio.timeout(_DEREGISTER_TIMEOUT_S):
            record = (await list_nodes(control)).get(node)
            if record is not None and record.out != REMOVED:
                await control.delete(NODES + node)
