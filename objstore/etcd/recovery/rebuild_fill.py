"""The step of a rebuild that writes the items of the newest mirror to the new etcd."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from time import monotonic
from typing import Final

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.keys import EXPELLED, PENDING_KEY
from objstore.cluster.control.store import CLUSTER_KEY, Precondition
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.drives.placement import ControlDirectory
from objstore.model.errors import Unavailable
from objstore.runtime.tasks import gather

__all__ = ["fill_etcd"]

_WRITE_TIMEOUT_S: Final = 120.0
"""How long a write is retried. The first one has to wait until the new etcd has started and elected a leader."""
_RETRY_S: Final = 0.2
"""The pause before a failed write is repeated."""
_CONCURRENT_WRITES: Final = 64
"""Each item is a transaction of its own, so this many are sent together."""
_NOT_IN_USE: Final = Precondition(CLUSTER_KEY, 0)
"""Holds while etcd has no cluster ID. Every write requires it, so that none can change an etcd that is in use."""


async def fill_etcd(
    etcd: EtcdControlStore,
    home: ControlDirectory,
    cluster: str,
    content: Mapping[str, bytes],
    *,
    is_external: bool,
) -> None:
    """Write `content` to the new etcd, and then the ID `cluster`, which lets the nodes use it.

    Raises `Unavailable` if etcd does not serve in time, a later rebuild begins, or the local member loses its drive.
    """
    rebuild_number = int(content[RECOVERIES_KEY])
    member_folder = home.member_folder

    async def put(key: str, value: bytes) -> None:
        deadline_s = monotonic() + _WRITE_TIMEOUT_S
        while home.control.fence <= rebuild_number and home.member_folder == member_folder:
            with suppress(Unavailable):
                await etcd.put(key, value, while_held=_NOT_IN_USE)
                return
            if monotonic() >= deadline_s:
                raise Unavailable("the new etcd has no majority yet")
            await asyncio.sleep(_RETRY_S)
        raise Unavailable("the rebuild was interrupted by a failed drive or by another node")

    # The first item is the number of the rebuild. It shows a later attempt that this etcd is only partly filled.
    first_item, *other_items = content.items()
    await put(*first_item)
    if is_external:
        await _remove_leftovers(etcd)
    for start in range(0, len(other_items), _CONCURRENT_WRITES):
        batch = other_items[start : start + _CONCURRENT_WRITES]
        await gather(put(key, value) for key, value in batch)
    await put(CLUSTER_KEY, cluster.encode("ascii"))

    # `put` ignores a failed precondition, so only this read shows whose cluster ID came first.
    stored_id = await etcd.get(CLUSTER_KEY)
    if stored_id is None or stored_id.value.decode() != cluster:
        raise Unavailable(
            "a node with empty directories has created another cluster in the meantime. Stop all nodes, move "
            "cluster/etcd out of their directories, and start only the nodes that have data"
        )


async def _remove_leftovers(etcd: EtcdControlStore) -> None:
    """Remove what an interrupted rebuild has recorded about lost nodes, because those nodes may have returned since."""
    _, items = await etcd.dump()
    for item in items:
        if item.key.startswith((EXPELLED, PENDING_KEY)):
            await etcd.remove(item.key, while_held=_NOT_IN_USE)
