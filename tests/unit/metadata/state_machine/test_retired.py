"""Commands of background jobs that refer to a version which has since been retired for the restore window."""

from __future__ import annotations

import pytest

from objstore.metadata.state_machine import retired
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import (
    ApplySettings,
    MoveShards,
    OpenShard,
    ReplaceExtent,
)
from objstore.metadata.state_machine.records import version_of
from objstore.model.buckets.settings import BucketSettings
from objstore.model.features import POINT_IN_TIME_RESTORE, required_feature
from objstore.model.restore_window import RETIRED, RestoreWindow, parse_retired_id
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.fakes.memory_state import MemoryState


@pytest.fixture
def kit():
    return CommandKit(bucket_record().bucket_id)


@pytest.fixture
def state(kit):
    state, settings = MemoryState(), BucketSettings(1, restore_window=RestoreWindow(60))
    apply(state, kit.make(OpenShard))
    apply(state, kit.make(ApplySettings, settings=settings))
    return state


def retired_versions(state, kit):
    rows = state.newest_noncurrents(state.bucket(kit.bucket_id), RETIRED + b"k", 100)
    return [version_of(row) for row in reversed(rows)]


def overwrite(state, kit):
    """Write six versions with a lost shard, and return the fields that name the extent of the fourth."""
    writes = [kit.put_extent(b"k", 100, lost=True) for _ in range(6)]
    for write in writes:
        apply(state, write)
    data_id = writes[3].version.body.extent.data_id
    return {"key": b"k", "version_id": "null", "upload_id": None, "data_id": data_id, "part": 0}


def test_shard_repair_updates_a_version_kept_for_point_in_time_restore(state, kit, monkeypatch):
    monkeypatch.setattr(retired, "_SCAN_ROWS", 2)
    apply(state, kit.make(MoveShards, **overwrite(state, kit), misplaced=()))
    is_degraded = [bool(one.body.extent.misplaced) for one in retired_versions(state, kit)]
    assert is_degraded == [True, True, True, False, True]
    assert len(state.repairs) == 5


def test_replayed_replace_extent_on_a_version_kept_for_restore_does_not_free_the_new_extent(
    state, kit
):
    named, extent = overwrite(state, kit), kit.extent(100)
    for _ in range(2):
        apply(state, kit.make(ReplaceExtent, **named, extent=extent))
    assert retired_versions(state, kit)[3].body.extent == extent
    assert [garbage.data_id for _, garbage in state.garbage.values()] == [named["data_id"]]


def test_overwrites_within_one_millisecond_leave_no_gap_in_the_point_in_time_history(state, kit):
    overwrite(state, kit)
    versions = retired_versions(state, kit)
    ends = [parse_retired_id(version.version_id)[0] for version in versions]
    assert ends[:-1] == [version.last_modified for version in versions[1:]]


def test_write_conditional_on_a_sequence_number_requires_the_point_in_time_restore_feature(kit):
    assert required_feature(kit.put(b"k", if_sequence=1)) == POINT_IN_TIME_RESTORE
    assert required_feature(kit.delete(b"k", if_sequence=1)) == POINT_IN_TIME_RESTORE
