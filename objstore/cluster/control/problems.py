"""Control store error messages for S3 clients and the readiness endpoint. They reveal no address, bucket or key."""

from __future__ import annotations

from typing import Final

from objstore.model.errors import ControlStoreUnfit, OtherCluster, StorageFull, Unavailable

__all__ = [
    "BEHIND",
    "ETCD_CUT_OFF",
    "ETCD_FULL",
    "ETCD_LOST",
    "ETCD_UNREACHABLE",
    "FULL_REMEDY_EXTERNAL",
    "FULL_REMEDY_MANAGED",
    "LATE_MAJORITY",
    "NO_LEASE",
    "NO_MAJORITY",
    "ROLLED_BACK",
    "UNCONFIRMED",
    "explained",
    "public_error",
]

ETCD_UNREACHABLE: Final = (
    "etcd is unreachable or has no quorum, so buckets, users and keys cannot be changed: start "
    "its members (the stopped nodes, or the servers in --control) and check their ports"
)
ETCD_LOST: Final = "; if most members are permanently lost or have new addresses, run `objstore-node cluster recover`"
"""Follows `ETCD_UNREACHABLE` once the outage is no longer routine."""
ETCD_CUT_OFF: Final = (
    "this node cannot reach etcd, and uses it through other nodes: check the firewall and the route from this node to the "
    "client and peer ports of etcd"
)
ETCD_FULL: Final = "etcd is full (NOSPACE alarm), so buckets, users and keys cannot be changed: {}"
FULL_REMEDY_EXTERNAL: Final = (
    "free space with `etcdctl compact` and `etcdctl defrag`, "
    "or raise `etcd --quota-backend-bytes`, then run `etcdctl alarm disarm`"
)
FULL_REMEDY_MANAGED: Final = (
    "the nodes free space and clear the alarm within seconds. "
    "If this persists, restart them one at a time, which raises the quota"
)
ROLLED_BACK: Final = (
    "etcd was rolled back to an older state, and this node has changes that it lacks; buckets, users and keys cannot be changed "
    "here until they are written back, which is automatic: if this persists, run `objstore-node cluster resolve`"
)
UNCONFIRMED: Final = (
    "too few nodes have confirmed the change, so it may or may not last: repeat the request. "
    "If half of the nodes or more are offline, start them first"
)
BEHIND: Final = (
    "this node lacks changes to buckets, users or keys that another node or etcd has, and serves no requests until it has "
    "them: check its drives and its connections to etcd and to the other nodes, and see `cluster status` on its peer port"
)
NO_LEASE: Final = (
    "this node cannot confirm its copy of buckets, users and keys with a majority of the nodes or with etcd, and serves no "
    "requests until it can: see `cluster status` on its peer port"
)
NO_MAJORITY: Final = (
    ". It is not connected to a majority: start the other nodes, or check the network"
)
LATE_MAJORITY: Final = (
    ". It is connected to a majority, which does not respond in time: check the CPU load of the nodes, and whether one is "
    "still starting, is paused, loses packets or has hung drives"
)
"""One of these two follows `NO_LEASE` in the log and in the readiness check."""


def public_error(message: str, kind: type[Unavailable] = Unavailable) -> Unavailable:
    """Build a control store error whose message is safe to show to clients.

    The error has an existing class (`kind`) instead of a dedicated one, so that nodes on older releases can decode it.
    """
    return kind(message, component="control-store")


def explained(error: Unavailable) -> Unavailable:
    """Translate an etcd error into one whose message can be shown to a client."""
    if isinstance(error, OtherCluster):
        return error
    if isinstance(error, StorageFull):
        return public_error(
            ETCD_FULL.format("see the warning in `objstore-node cluster status`"), StorageFull
        )
    if isinstance(error, ControlStoreUnfit):
        return public_error(f"etcd cannot be used: {error.message}", ControlStoreUnfit)
    return public_error(ETCD_UNREACHABLE)
