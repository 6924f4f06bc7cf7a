"""Compatibility of log commands with earlier releases."""

from __future__ import annotations

from typing import get_args

import msgspec

from objstore.metadata.state_machine.commands import AnyCommand, MoveShards, SetTags
from objstore.model.features import feature_of
from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, OpId
from objstore.model.objects import Misplaced

KNOWN_FROM_THE_START = {
    *("OpenShard", "CloseShard", "ReopenShard", "DropShard", "SetVersioning", "RaiseFence"),
    *("PutVersion", "DeleteKey", "DeleteVersion", "SetTags", "ForgetGarbage", "MoveShards"),
    *("CreateUpload", "PutPart", "CompleteUpload", "AbortUpload"),
}
ONLY_AFTER_GROWTH = {"ReplaceExtent"}
"""Written only after directories are added under this release, which rules out a downgrade (docs/operation.md)."""


class FirstSetTags(msgspec.Struct, frozen=True, array_like=True, tag="SetTags"):
    """`SetTags` as the first release defines it."""

    op_id: bytes
    at: int
    bucket_id: bytes
    key: bytes
    version_id: str | None
    tags: tuple[tuple[str, str], ...]


def test_commands_that_need_no_feature_level_are_known_to_the_first_release() -> None:
    """An earlier release would treat the log as corrupt, so a downgrade would lose its objects."""
    names = {command.__name__ for command in get_args(AnyCommand)}
    names = {name for name in names if feature_of(name) is None}
    assert names - ONLY_AFTER_GROWTH == KNOWN_FROM_THE_START


def test_first_release_can_decode_a_set_tags_command_that_carries_an_acl() -> None:
    """It does not know ACLs, and leaves the object unchanged."""
    command = SetTags(
        op_id=OpId(b"o" * 16),
        at=Instant(1),
        bucket_id=BucketId(b"b" * 16),
        key=ObjectKey(b"k"),
        version_id=None,
        tags=(("team", "a"),),
        acl="public-read",
    )
    read = msgspec.msgpack.decode(msgspec.msgpack.encode(command), type=FirstSetTags)
    assert (read.key, read.tags) == (b"k", (("team", "a"),))


def test_move_shards_command_encoded_by_the_first_release_does_not_change_the_ring_version() -> (
    None
):
    """Stored logs contain such commands. With another ring, the shards would not be found."""
    fields = [b"o" * 16, 1, b"b" * 16, b"k", None, None, b"d" * 16, 0, [[0, 1, None]]]
    old = msgspec.msgpack.encode(["MoveShards", *fields])
    command = msgspec.msgpack.decode(old, type=MoveShards)
    assert (command.placed_by, command.ring_version) == (0, 0)
    assert command.misplaced == (Misplaced(0, 1, None),)
