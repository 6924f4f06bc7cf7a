"""The receiving side of a replicated Iceberg catalog object (`docs/formats/iceberg.md`).

It is a conditional write and not a merge: the later of two catalogs may lack commits of the earlier one, so dates cannot decide.
"""

from __future__ import annotations

from typing import Final

from objstore.model.buckets.warehouse import BASE, FOLLOWS, REPLICA_OF, stamp_of
from objstore.model.errors import BadRequestError
from objstore.model.objects import BucketRecord, Conditions, ObjectVersion, UserMetadata

__all__ = ["replacement_conditions"]

_CONFLICT: Final = (
    "The destination's catalog has changes that the source lacks, so it is kept. Replicate from "
    "the destination instead, or copy it elsewhere, clear it and resync. See Failover in docs/iceberg.md."
)


def replacement_conditions(
    bucket: BucketRecord, current: ObjectVersion | None, sent: UserMetadata, *, may_create: bool
) -> Conditions | None:
    """Return the conditions of the write, or None if the bucket has this catalog. Raise if the write could lose a commit."""
    fields = dict(sent)
    source, _, date = (stamp := fields.get(REPLICA_OF, "")).partition("-")
    if not (source and date):
        raise BadRequestError(f"A catalog entry needs x-amz-meta-{REPLICA_OF}.")
    lost = BadRequestError(
        "The destination has lost its catalog or its last commits, and may have lost files too. "
        f"Run `objstore-node replication resync {bucket.name}` at the source."
    )
    if current is None or current.is_delete_marker:
        if not may_create:
            raise lost
        return Conditions(if_none_match=True)
    ours = stamp_of(bucket, current)
    if ours == stamp:
        return None
    is_base, follows = ours == fields.get(BASE), fields.get(FOLLOWS) or ours
    if not (is_base or (ours.startswith(f"{source}-") and ours < stamp)):
        raise BadRequestError(_CONFLICT)
    if ours != follows and not (is_base or (follows.startswith(f"{source}-") and ours < follows)):
        raise BadRequestError(f"{_CONFLICT} It is {ours}")  # The source looks for that version.
    if ours != follows and not may_create:
        raise lost
    return Conditions(if_match=current.etag)
