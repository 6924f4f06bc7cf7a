"""The backup file of a cluster's control store. Reading it needs no etcd.

It has what people made (buckets, users, keys, settings) and what nodes have to agree on (drives, rings, leaders). Secrets are in
it as they are in the store: sealed, except for master keys that no secret key protects.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from objstore.cluster.control.cluster_id import BEGUN_KEY, RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.lineage import SESSIONS
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.cluster.rings import DATA_RINGS, METADATA_RINGS, ring_key
from objstore.metadata.coordinator.election import COORDINATOR_KEY
from objstore.model.instant import Instant
from objstore.model.versioned import RecordCodec
from objstore.placement import Ring

__all__ = [
    "RESTORED_KEY",
    "SavedControl",
    "SavedItem",
    "decode_saved",
    "encode_saved",
    "recovered_content",
    "restored_content",
]

_RINGS_LEFT_OUT: Final = 1_000
"""So many rings may have followed on a backup. What was placed by one of them cannot be found until that is known; a new ring
under its number would look in the wrong places, and take the shards there for left-overs."""


class SavedItem(msgspec.Struct, frozen=True, array_like=True):
    """One item."""

    key: str
    value: bytes


class SavedControl(msgspec.Struct, frozen=True, array_like=True):
    """Everything, as it was at one revision."""

    cluster: str
    revision: int
    at: Instant
    items: tuple[SavedItem, ...]

    @property
    def content(self) -> dict[str, bytes]:
        return {item.key: item.value for item in self.items}

    @property
    def position(self) -> tuple[int, int]:
        """The number of the last recovery, then the revision. It orders backups, because a recovery restarts the revisions."""
        return int(self.content.get(RECOVERIES_KEY, b"0")), self.revision


_CODEC = RecordCodec(SavedControl, version=1)


def encode_saved(cluster: str, revision: int, at: Instant, items: Iterable[Item]) -> bytes:
    saved = tuple(SavedItem(item.key, item.value) for item in items)
    return _CODEC.encode(SavedControl(cluster, revision, at, saved))


def decode_saved(data: bytes) -> SavedControl:
    """Return what is in a file; raise `CorruptRecord` for damage, `UnknownFormat` for a newer version."""
    return _CODEC.decode(data)


def restored_content(saved: SavedControl) -> dict[str, bytes]:
    """Return what a copy holds that is made from a backup: later rings keep their numbers to themselves. Pure."""
    content = saved.content
    for prefix in (DATA_RINGS, METADATA_RINGS):
        if keys := [key for key in content if key.startswith(prefix)]:
            ring = Ring.decode(content[max(keys)])
            later = replace(ring, version=ring.version + _RINGS_LEFT_OUT)
            content[ring_key(prefix, later.version)] = later.encode()
    return content | {RESTORED_KEY: b"%d" % saved.at}


def recovered_content(content: Mapping[str, bytes], fence: int = 0) -> dict[str, bytes]:
    """Return the items of a new etcd, except the cluster ID, which comes last. Its number is at least `fence`. Pure.

    The coordinator item is left out: the old coordinator must not keep writing with revisions of the old store. One new session
    marker replaces the old ones, so the new etcd rejects every write that was meant for the old one.
    """
    left_out = {BEGUN_KEY, CLUSTER_KEY, COORDINATOR_KEY, RESTORED_KEY, RECOVERIES_KEY}
    recoveries = max(fence, int(content.get(RECOVERIES_KEY, b"0")) + 1)
    kept = {k: v for k, v in content.items() if k not in left_out and not k.startswith(SESSIONS)}
    return {RECOVERIES_KEY: b"%d" % recoveries, f"{SESSIONS}{recoveries:016x}": b"", **kept}
