"""What others get from a node beside its part of the catalogue: its drives, changes of who holds data, and what it writes now."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from objstore.cluster.peers.peers import Peers
from objstore.console.admin.others import Others
from objstore.drives.cluster_drives import SITES
from objstore.drives.directories import DataDirectories
from objstore.drives.published import encode_directories
from objstore.membership.changes import RingChanges
from objstore.replication.drive_service import DriveService
from objstore.server.gateway.build import Gateway, GatewayParts
from objstore.service.quota_writes import count_on_all_nodes

__all__ = ["register_changes", "register_drives"]

_NO_SITES: Final = msgspec.msgpack.encode([])


def register_drives(peers: Peers, sites: DataDirectories) -> None:
    """Let other nodes use the drives of this one from now on."""

    async def tell_sites(body: bytes) -> bytes:
        return encode_directories(sites) if body.decode() == sites.cluster_id else _NO_SITES

    peers.methods[SITES] = tell_sites
    peers.bulk_methods |= DriveService(sites.drives).methods


def register_changes(
    peers: Peers,
    parts: GatewayParts,
    gateway: Gateway,
    *,
    forget_etcd: Callable[[str], Awaitable[tuple[str, ...]]] | None = None,
) -> Others:
    """Let people say at this node which ones hold data, and quotas hold on all; `forget_etcd` as in `RingChanges`."""

    async def stored_bytes() -> int:
        buckets = await gateway.registry.list(prefix="", after="", limit=0)
        usages = [await parts.catalog.usage(bucket) for bucket in buckets]
        return sum(usage.size_bytes + usage.part_bytes for usage in usages)

    changes = RingChanges(
        parts.control,
        peers.views,
        stored_bytes,
        forget_etcd,
        is_reduced=parts.settings.s3.is_reduced,
    )
    peers.methods |= changes.methods
    peers.methods |= count_on_all_nodes(gateway.quotas, peers.address, peers.others)
    return Others(peers.views, changes)
