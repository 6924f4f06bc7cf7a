"""The backup file of a cluster's control store. Reading it needs no etcd.

It has what users created (buckets, users, keys, settings) and what the nodes must agree on (drives, rings, leaders). Secrets are
in it as they are in the store: sealed, except for master keys that no secret key protects.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from objstore.cluster.control.cluster_id import BEGUN_KEY, RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.lineage import SESSIONS
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.cluster.stored_rings import DATA_RINGS, METADATA_RINGS, ring_key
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

_SKIPPED_RING_VERSIONS: Final = 1_000
"""A restored store skips this many ring versions, because the cluster may have published rings after the backup. A new ring with
the version of such a ring would look for its shards on the wrong drives, and take the real ones for leftovers."""


class SavedItem(msgspec.Struct, frozen=True, array_like=True):
    """One item of the control store, without its revision."""

    key: str
    value: bytes


class SavedControl(msgspec.Struct, frozen=True, array_like=True):
    """All items of the control store at one revision. `at` is the time of the backup."""

    cluster: str
    revision: int
    at: Instant
    items: tuple[SavedItem, ...]

    @property
    def content(self) -> dict[str, bytes]:
        return {item.key: item.value for item in self.items}

    @property
    def position(self) -> tuple[int, int]:
        """A sort key for backups: the number of the last rebuild of etcd, then the revision, which a rebuild restarts."""
        rebuild_number = int(self.content.get(RECOVERIES_KEY, b"0"))
        return rebuild_number, self.revision


_CODEC = RecordCodec(SavedControl, version=1)


def encode_saved(cluster: str, revision: int, at: Instant, items: Iterable[Item]) -> bytes:
    """Return the bytes of a backup file with these items."""
    saved = tuple(SavedItem(item.key, item.value) for item in items)
    return _CODEC.encode(SavedControl(cluster, revision, at, saved))


def decode_saved(data: bytes) -> SavedControl:
    """Decode a backup file. Raises `CorruptRecord` if it is damaged, and `UnknownFormat` if a newer release wrote it."""
    return _CODEC.decode(data)


def restored_content(saved: SavedControl) -> dict[str, bytes]:
    """Return the items of a mirror that is restored from a backup. Pure.

    They are the saved items, the time of the backup, and a copy of each newest ring under a much higher version. The copy keeps
    the cluster from reusing the version of a ring that was published after the backup.
    """
    content = saved.content
    for prefix in (DATA_RINGS, METADATA_RINGS):
        ring_keys = [key for key in content if key.startswith(prefix)]
        if ring_keys:
            newest = Ring.decode(content[max(ring_keys)])
            renumbered = replace(newest, version=newest.version + _SKIPPED_RING_VERSIONS)
            content[ring_key(prefix, renumbered.version)] = renumbered.encode()
    content[RESTORED_KEY] = b"%d" % saved.at
    return content


def recovered_content(content: Mapping[str, bytes], fence: int = 0) -> dict[str, bytes]:
    """Return the items of an etcd that is rebuilt from a mirror's `content`, except the cluster ID, which is written last. Pure.

    The first item is the number of the rebuild. It is higher than the number in `content`, and at least `fence`.

    The coordinator item is left out: the old coordinator must not keep writing with revisions of the old store. One new session
    marker replaces the old ones, so the new etcd rejects every write that was meant for the old one.
    """
    previous_number = int(content.get(RECOVERIES_KEY, b"0"))
    number = max(fence, previous_number + 1)
    items = {RECOVERIES_KEY: b"%d" % number, f"{SESSIONS}{number:016x}": b""}
    left_out = {BEGUN_KEY, CLUSTER_KEY, COORDINATOR_KEY, RESTORED_KEY, RECOVERIES_KEY}
    for key, value in content.items():
        if key in left_out or key.startswith(SESSIONS):
            continue
        items[key] = value
    return items
