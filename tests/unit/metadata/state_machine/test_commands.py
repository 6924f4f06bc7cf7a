"""What logs are made of, as other versions of the program read it."""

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
"""Written when a store was given more directories under this version; docs/operation.md says that there is no way back then."""


class FirstSetTags(msgspec.Struct, frozen=True, array_like=True, tag="SetTags"):
    """As the first version knows it."""

    op_id: bytes
    at: int
    bucket_id: bytes
    key: bytes
    version_id: str | None
    tags: tuple[tuple[str, str], ...]


def test_no_log_has_commands_that_earlier_versions_cannot_read() -> None:
    """They take such a log for damaged, and its objects are away: whoever goes back after a bad upgrade loses them."""
    names = {command.__name__ for command in get_args(AnyCommand)}
    names = {name for name in names if feature_of(name) is None}
    assert names - ONLY_AFTER_GROWTH == KNOWN_FROM_THE_START


def test_earlier_versions_find_the_tags_in_a_new_list() -> None:
    """They know no access control lists, and leave the object as it is."""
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


def test_a_repair_of_the_first_version_speaks_of_the_ring_that_the_extent_has() -> None:
    """Such commands stand in logs, and shards would be looked for where another ring has them."""
    fields = [b"o" * 16, 1, b"b" * 16, b"k", None, None, b"d" * 16, 0, [[0, 1, None]]]
    old = msgspec.msgpack.encode(["MoveShards", *fields])
    command = msgspec.msgpack.decode(old, type=MoveShards)
    assert (command.placed_by, command.ring_version) == (0, 0)
    assert command.misplaced == (Misplaced(0, 1, None),)
