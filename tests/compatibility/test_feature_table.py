"""Every format that an earlier release lacks must have a row in `objstore.model.features`."""

from __future__ import annotations

import enum
from functools import cache
from typing import get_args

import msgspec
import pytest

from objstore.iam.state.record_store import Record as IamRecord
from objstore.metadata.state_machine.commands import (
    AnyCommand,
    Command,
    LifecycleApplied,
    Purged,
    SnapshotDropped,
)
from objstore.metadata.state_machine.records import Outcome
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import LogState
from objstore.model.features import FEATURES, feature_of, gated_fields
from objstore.model.objects import BucketRecord, Conditions, ObjectVersion, Part, Upload
from objstore.placement.ring import _RingRecord
from objstore.s3.configurations import ADMIN_KINDS, KINDS
from objstore.service.pitr.records import RestoreRun
from objstore.setup.ledger import LastRun
from tests.compatibility import discovery
from tests.compatibility.released import RELEASES, load_sample
from tests.compatibility.test_formats import RECORDS, short, successors

RELEASED_LEVELS = {
    "fadf873": 1,
    "d37f80e8": 2,
    "a852f77c": 3,
    "901fdc7c": 4,
    "a60ea06e": 5,
    "776c96fe": 6,
}
"""The highest level that each release supports."""

SAFE_TO_DROP = {
    # Revocation does not depend on the count, except for console sessions (docs/cluster.md).
    "AccessKey.deactivations",
    # An older node that rewrites the provider can revive sessions until they expire (docs/cluster.md).
    "Provider.client_versions",
    # No release rewrites a share.
    "Share.parent",
    "Share.parent_fingerprint",
    "Share.bucket_account",
    # The restore then starts again with its check pass (docs/formats/restore.md).
    "RestoreRun.plan",
    "RestoreRun.allows_data_loss",
    "RestoreRun.deletes_after_failures",
    # The job then repeats work (docs/formats/control.md, docs/formats/scrub.md, docs/formats/sweep.md).
    "CatalogPosition.scan",
    "PartitionWalk.pending_ranges",
    "PartitionWalk.failed_ranges",
    "PartitionWalk.attempts",
    "HealCheckpoint.tried_until",
    "HealCheckpoint.lowest_urgency",
    "LateWriteWindow.walk",
    "LateWriteWindow.walk_started",
    "PassRecord.file_position",
    "PassRecord.cursor",
    "PassRecord.shards_left",
    "PassRecord.verified_until",
    "PassRecord.objects_waiting",
}
"""Stored fields that are written at any level, although an older node drops them."""

ITEM_KINDS = {
    f"?{kind.subresource}": kind for kind in (*KINDS.values(), *ADMIN_KINDS) if not kind.field
}
GATED_RECORDS = {ObjectVersion, Upload, Part, BucketRecord, LastRun, *get_args(IamRecord)} | {
    kind.codec._decoder.type for kind in ITEM_KINDS.values()
}
"""The records whose every write passes `FeatureGate`, and that `RecordCodec` stores without unused fields."""


def structs_in(kind, found):
    """Add the struct types that a type contains at any depth."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind not in found:
        found.add(kind)
        for field in msgspec.structs.fields(kind):
            structs_in(field.type, found)
    for argument in get_args(kind):
        structs_in(argument, found)
    return found


def stored_structs():
    """Return the struct types that any `RecordCodec` of the product writes, including commands and their results."""
    product, found = set(discovery.classes()), set()
    for codec in discovery.record_codecs():
        structs_in(codec._decoder.type, found)
    return found & product


@cache
def released_fields(commit):
    """Return, for each class that a release has, the names of the fields that it knows."""
    return {
        kind: set(kind.__struct_fields__[: len(record["fields"])])
        for name, record in RECORDS.items()
        if name.startswith(commit)
        for kind in successors(name)
        if issubclass(kind, msgspec.Struct)
    }


def new_formats(commit):
    """Return the commands, and the fields of commands and stored records, that the release does not know."""
    released, stored = released_fields(commit), stored_structs()
    commands = {kind for kind in discovery.classes() if issubclass(kind, Command)} - {Command}
    assert commands == set(get_args(AnyCommand))
    released_names = {short(name) for name in RECORDS if name.startswith(commit)}
    return {kind.__name__ for kind in commands if kind.__name__ not in released_names} | {
        f"{kind.__name__}.{field}"
        for kind in stored & released.keys()
        for field in set(kind.__struct_fields__) - released[kind]
    }


def test_new_commands_and_stored_fields_belong_to_a_feature():
    """Without a row in `FEATURES`, an older node would drop the field, or treat the command as corruption."""
    new = {commit: new_formats(commit) for commit in RELEASES}
    assert set().union(*new.values()) >= SAFE_TO_DROP
    levels = {name: feature.level for feature in FEATURES for name in feature.formats}
    for commit, names in new.items():
        level = RELEASED_LEVELS[commit]
        assert {name for name in names - SAFE_TO_DROP if levels.get(name, 0) <= level} == set()


def test_gate_sees_every_format_in_the_table():
    """The gate cannot see a misspelled name, a nested record's field, or a record that is written around it."""
    commands = set(get_args(AnyCommand))
    whole = commands | set(get_args(IamRecord))
    seen = {kind.__name__ for kind in whole if feature_of(kind.__name__)} | ITEM_KINDS.keys()
    for kind in (
        commands | GATED_RECORDS | {BucketSettings, Conditions, LogState, _RingRecord, RestoreRun}
    ):
        seen |= {f"{kind.__name__}.{field.name}" for field in gated_fields(kind)}
    assert sorted(name for feature in FEATURES for name in feature.formats) == sorted(seen)


def test_gated_fields_are_last_and_in_order_of_level():
    """`RecordCodec` omits them from the end, and takes the format version from the last one that is set."""
    for kind in GATED_RECORDS:
        levels = {field.name: field.feature.level for field in gated_fields(kind)}
        in_order = [levels.get(name, 0) for name in kind.__struct_fields__]
        assert in_order == sorted(in_order), kind


@pytest.mark.parametrize("commit", RELEASES)
def test_released_fields_take_no_new_types_or_enum_values(commit):
    """The gate cannot see these, and an older node cannot decode them. Put the new value into a new field."""
    released = released_fields(commit)
    # Only gated commands return LifecycleApplied, SnapshotDropped and Purged.
    known = {*released, *get_args(AnyCommand), LifecycleApplied, SnapshotDropped, Purged}
    pending = [
        field.type
        for kind in stored_structs() & released.keys()
        for field in msgspec.structs.fields(kind)
        if field.name in released[kind]
    ] + list(get_args(Outcome))
    enums = load_sample("formats.json", commit)["enums"]
    values = [set(members.values()) for members in enums.values()]
    while pending:
        kind = pending.pop()
        pending += get_args(kind)
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
            assert kind in known
        elif isinstance(kind, enum.EnumType):
            assert {member.value for member in kind} in values, kind
