"""The cluster ID in the control store. The first node to write it decides."""

from __future__ import annotations

from typing import Final

from objstore.cluster.control.store import CLUSTER_KEY, ControlStore
from objstore.model.errors import OtherCluster, Unavailable

__all__ = ["BEGUN_KEY", "RECOVERIES_KEY", "RESTORED_KEY", "join_cluster"]

BEGUN_KEY: Final = "cluster/begun"
"""Says that what is beside it was written by a founder, and is worth nothing without `CLUSTER_KEY`."""
RECOVERIES_KEY: Final = "cluster/recoveries"
"""How often the control store was begun anew: an etcd of an earlier time is worth nothing any more. First item of a new one."""
RESTORED_KEY: Final = "cluster/restored"
"""Present only in a mirror that was made from a backup: the time of that backup in ms."""


async def join_cluster(control: ControlStore, *, held: str, fresh: str) -> str:
    """Return the id of the cluster, which is founded now if there is none.

    `held` is the id of the store whose data this node has, empty where it has none; a cluster that it founds goes on with that,
    else with the fresh one. Raise `OtherCluster` for data that is not of this cluster: nothing was changed then.
    """
    while (item := await control.get(CLUSTER_KEY)) is None:
        if await control.get(RECOVERIES_KEY) is not None:
            raise Unavailable("the control store is being recovered from the nodes' mirrors")
        await control.put(CLUSTER_KEY, (held or fresh).encode("ascii"), expected_revision=0)
    found = item.value.decode("ascii")
    if held and held != found:
        raise OtherCluster(
            "this node has data from another cluster: empty its directories, or configure it to join its original cluster",
            own=held,
            found=found,
        )
    return found
