"""Merge of a mirror into an etcd that was rolled back. Pure.

An item that only one side has changed since the fork point takes that side's version. If both have changed it:

    leader assignments                          the highest epoch of each partition; one issued twice is replaced by a new one
    feature level                               the higher one
    coordinator                                 deleted, which forces an election
    an IAM record that one side has deleted     deleted
    a bucket that one side has deleted          kept: its catalog partitions decide whether it still exists
    buckets, IAM records, keys and rings        a conflict, which the operator decides
    anything else                               etcd's version, which is the more recent one
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

import msgspec

from objstore.cluster.control.keys import IAM, LEADERS_KEY, TARGETS
from objstore.cluster.control.lineage import STAMPS, ControlDump, Fork
from objstore.cluster.feature_level import LEVEL_KEY
from objstore.consensus import Epoch
from objstore.metadata.coordinator.election import COORDINATOR_KEY
from objstore.metadata.replicas.leadership.leader_assignments import (
    LeaderAssignment,
    decode_assignments,
)
from objstore.model.names import BucketName
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.service.registry import BUCKETS

__all__ = ["Merge", "Side", "merge"]

Side = Literal["mirror", "etcd"]

_DECIDED_BY_OPERATOR: Final = (BUCKETS, IAM, "keys/", "rings/", TARGETS)
_ASSIGNMENTS: Final[RecordCodec[tuple[LeaderAssignment, ...]]] = RecordCodec(
    tuple[LeaderAssignment, ...], version=1
)
_BUCKET: Final = RecordCodec(BucketRecord, version=1)
_NAME_CHARS_KEPT: Final = 45


class Merge(NamedTuple):
    """The result of `merge`."""

    writes: dict[str, bytes | None]
    """What etcd lacks; None deletes an item."""
    conflicts: list[str]


def merge(mirror: ControlDump, etcd: ControlDump, fork: Fork, keep: Side | None = None) -> Merge:
    """Return the writes that give etcd the changes of the mirror. `keep` decides all conflicts."""
    result = Merge({}, [])
    for key in sorted(mirror.items.keys() | etcd.items.keys()):
        ours, theirs = _value(mirror, key), _value(etcd, key)
        if ours == theirs or key.startswith(STAMPS):
            continue
        if not _has_changed(mirror, fork.mirror, key, is_old=_is_old(etcd, fork.etcd, key)):
            continue
        if not _has_changed(etcd, fork.etcd, key, is_old=_is_old(mirror, fork.etcd, key)):
            result.writes[key] = ours
        elif ours is None or theirs is None or not key.startswith(_DECIDED_BY_OPERATOR):
            if (value := _combined(key, ours, theirs)) != theirs:
                result.writes[key] = value
        elif keep is None:
            result.conflicts.append(key)
        else:
            result.writes.update(_decided(key, ours, theirs, keep))
    if result.conflicts:
        result.writes.pop(COORDINATOR_KEY, None)  # Every further attempt would force an election.
    return result


def _value(state: ControlDump, key: str) -> bytes | None:
    item = state.items.get(key)
    return None if item is None else item.value


def _is_old(state: ControlDump, fork: int, key: str) -> bool:
    item = state.items.get(key)
    return item is not None and item.revision <= fork


def _has_changed(state: ControlDump, fork: int, key: str, *, is_old: bool) -> bool:
    """`is_old` says that the other side has a version from before the fork, so a missing item was deleted."""
    item = state.items.get(key)
    if item is not None:
        return item.revision > fork
    return is_old or state.deleted_at(key) > fork


def _combined(key: str, ours: bytes | None, theirs: bytes | None) -> bytes | None:
    if key == COORDINATOR_KEY or key.startswith(IAM):
        return None
    if ours is None or theirs is None:
        return ours if theirs is None else theirs
    if key == LEVEL_KEY:
        return max(ours, theirs, key=int)
    if key == LEADERS_KEY:
        pairs = zip(decode_assignments(ours), decode_assignments(theirs), strict=True)
        return _ASSIGNMENTS.encode(tuple(_later_assignment(*pair) for pair in pairs))
    return theirs


def _later_assignment(ours: LeaderAssignment, theirs: LeaderAssignment) -> LeaderAssignment:
    if ours.epoch == theirs.epoch and ours != theirs:
        return LeaderAssignment(Epoch(theirs.epoch + 1), theirs.leader)
    return ours if ours.epoch > theirs.epoch else theirs


def _decided(key: str, ours: bytes, theirs: bytes, keep: Side) -> dict[str, bytes]:
    """If two different buckets have one name, the other one is kept under a new name."""
    kept, other = (ours, theirs) if keep == "mirror" else (theirs, ours)
    writes = {}
    if key.startswith(BUCKETS):
        bucket = _BUCKET.decode(other)
        if bucket.bucket_id != _BUCKET.decode(kept).bucket_id:
            stem = bucket.name[:_NAME_CHARS_KEPT].rstrip(".-")
            name = BucketName(f"{stem}-conflict-{bucket.bucket_id.hex()[-8:]}")
            writes[BUCKETS + name] = _BUCKET.encode(msgspec.structs.replace(bucket, name=name))
    return writes | ({key: kept} if keep == "mirror" else {})
