"""Automatic encryption in a cluster: it applies on every node if any member has the setting.

A node that has the setting records that in the control store. One node that lacks it therefore cannot store plaintext.
"""

from __future__ import annotations

from random import Random

from objstore.cluster.control.keys import AUTO_ENCRYPTION
from objstore.cluster.control.store import ControlStore
from objstore.cluster.control.view import ControlView
from objstore.cluster.nodes import NODES, REMOVED, decode_node, list_nodes
from objstore.model.names import NodeId
from objstore.runtime.tasks import background

__all__ = ["AutoEncryptionWatch", "record_auto_encryption"]


async def record_auto_encryption(control: ControlStore, node_id: NodeId, *, is_set: bool) -> None:
    """Record the setting of a starting node. An unchanged start writes nothing, so it also works while etcd is down."""
    recorded = {
        item.key.removeprefix(AUTO_ENCRYPTION) for item in await control.list(AUTO_ENCRYPTION)
    }
    if is_set == (node_id in recorded):
        return
    key = AUTO_ENCRYPTION + node_id
    await (control.put(key, b"") if is_set else control.delete(key))
    for former in recorded - (await list_nodes(control)).keys():
        await control.delete(AUTO_ENCRYPTION + former)


class AutoEncryptionWatch:
    """Tells from memory whether any member has the setting."""

    def __init__(self, control: ControlStore) -> None:
        jitter = Random()  # noqa: S311 - spreads retries
        self._settings, self._nodes = (
            ControlView(control, prefix, jitter=jitter, on_change=lambda _: self._update())
            for prefix in (AUTO_ENCRYPTION, NODES)
        )
        self._is_on = False

    def is_on(self) -> bool:
        return self._is_on

    async def follow(self) -> None:
        async with background(self._settings.follow):
            await self._nodes.follow()

    async def loaded(self) -> None:
        await self._settings.loaded.wait()
        await self._nodes.loaded.wait()

    def _update(self) -> None:
        nodes = (NODES + item.key.removeprefix(AUTO_ENCRYPTION) for item in self._settings.items())
        records = (decode_node(item) for item in map(self._nodes.get, nodes) if item is not None)
        self._is_on = any(record.out != REMOVED for record in records)
