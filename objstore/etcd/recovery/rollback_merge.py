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
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import (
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
"""With the suffix of 18 characters, a renamed bucket stays within the 63 that S3 allows."""


class Merge(NamedTuple):
    """The result of `merge`."""

    writes: dict[str, bytes | None]
    """What etcd lacks; None deletes an item."""
    conflicts: list[str]


def merge(mirror: ControlDump, etcd: ControlDump, fork: Fork, keep: Side | None = None) -> Merge:
    """Return the writes that give etcd the changes of the mirror. `keep` decides all conflicts.

    `fork` has the revisions after which the two histories differ. An item that only the mirror has changed since then is written
    to etcd. One that both have changed is combined by the module's table, or is a conflict.
    """
    result = Merge({}, [])
    for key in sorted(mirror.items.keys() | etcd.items.keys()):
        in_mirror = _value(mirror, key)
        in_etcd = _value(etcd, key)
        if in_mirror == in_etcd or key.startswith(STAMPS):
            continue
        if not _has_changed(
            mirror, fork.mirror, key, existed_at_fork=_predates_fork(etcd, fork.etcd, key)
        ):
            continue
        if not _has_changed(
            etcd, fork.etcd, key, existed_at_fork=_predates_fork(mirror, fork.etcd, key)
        ):
            result.writes[key] = in_mirror
        elif in_mirror is None or in_etcd is None or not key.startswith(_DECIDED_BY_OPERATOR):
            value = _combined(key, in_mirror, in_etcd)
            if value != in_etcd:
                result.writes[key] = value
        elif keep is None:
            result.conflicts.append(key)
        else:
            result.writes.update(_decided(key, in_mirror, in_etcd, keep))
    if result.conflicts:
        result.writes.pop(COORDINATOR_KEY, None)  # Every further attempt would force an election.
    return result


def _value(state: ControlDump, key: str) -> bytes | None:
    item = state.items.get(key)
    return None if item is None else item.value


def _predates_fork(state: ControlDump, fork: int, key: str) -> bool:
    """Return whether an item exists and was last written at or before the revision `fork`."""
    item = state.items.get(key)
    return item is not None and item.revision <= fork


def _has_changed(state: ControlDump, fork: int, key: str, *, existed_at_fork: bool) -> bool:
    """Return whether one side has written or deleted an item after the revision `fork`.

    `existed_at_fork` says that the other side has a version from before the fork, so a missing item was deleted.
    """
    item = state.items.get(key)
    if item is not None:
        return item.revision > fork
    return existed_at_fork or state.deleted_at(key) > fork


def _combined(key: str, in_mirror: bytes | None, in_etcd: bytes | None) -> bytes | None:
    """Return the merged value of an item that both sides have changed, by the table above. None means deleted."""
    if key == COORDINATOR_KEY or key.startswith(IAM):
        return None
    if in_mirror is None or in_etcd is None:
        return in_mirror if in_etcd is None else in_etcd
    if key == LEVEL_KEY:
        return max(in_mirror, in_etcd, key=int)
    if key == LEADERS_KEY:
        pairs = zip(decode_assignments(in_mirror), decode_assignments(in_etcd), strict=True)
        return _ASSIGNMENTS.encode(tuple(_later_assignment(*pair) for pair in pairs))
    return in_etcd


def _later_assignment(in_mirror: LeaderAssignment, in_etcd: LeaderAssignment) -> LeaderAssignment:
    """Return the assignment with the higher epoch. If both sides have issued the same epoch differently, return a new one."""
    if in_mirror.epoch == in_etcd.epoch and in_mirror != in_etcd:
        return LeaderAssignment(Epoch(in_etcd.epoch + 1), in_etcd.leader)
    return in_mirror if in_mirror.epoch > in_etcd.epoch else in_etcd


def _decided(key: str, in_mirror: bytes, in_etcd: bytes, keep: Side) -> dict[str, bytes]:
    """Return the writes that resolve a conflict for the side `keep`.

    If two different buckets have one name, the bucket of the other side is kept under a new name.
    """
    kept, other = (in_mirror, in_etcd) if keep == "mirror" else (in_etcd, in_mirror)
    writes = {}
    if key.startswith(BUCKETS):
        bucket = _BUCKET.decode(other)
        if bucket.bucket_id != _BUCKET.decode(kept).bucket_id:
            stem = bucket.name[:_NAME_CHARS_KEPT].rstrip(".-")
            name = BucketName(f"{stem}-conflict-{bucket.bucket_id.hex()[-8:]}")
            writes[BUCKETS + name] = _BUCKET.encode(msgspec.structs.replace(bucket, name=name))
    if keep == "mirror":
        writes[key] = kept
    return writes
