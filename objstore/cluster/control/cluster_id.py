"""The cluster ID in the control store. The first node that writes it wins."""

from __future__ import annotations

from objstore.cluster.control.keys import BEGUN_KEY, RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.store import CLUSTER_KEY, ControlStore
from objstore.model.errors import OtherCluster, Unavailable

__all__ = ["BEGUN_KEY", "RECOVERIES_KEY", "RESTORED_KEY", "join_cluster"]


async def join_cluster(control: ControlStore, *, held: str, fresh: str) -> str:
    """Return the cluster ID from the control store, and create it if the cluster has none yet.

    `held` is the cluster ID in this node's existing data, or empty. A new cluster takes `held` as its ID, or the newly generated
    `fresh` if `held` is empty. Raises `OtherCluster`, without changing anything, if the node's data belongs to another cluster.
    """
    while (item := await control.get(CLUSTER_KEY)) is None:
        if await control.get(RECOVERIES_KEY) is not None:
            raise Unavailable("the control store is being recovered from the nodes' mirrors")
        await control.put(CLUSTER_KEY, (held or fresh).encode("ascii"), expected_revision=0)
    found = item.value.decode("ascii")
    if held and held != found:
        raise OtherCluster(
            "this node has data from another cluster: configure it to join that cluster, or move its directories aside",
            own=held,
            found=found,
        )
    return found
