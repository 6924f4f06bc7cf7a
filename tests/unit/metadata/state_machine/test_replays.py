"""Late replays in a cluster, where replicas of the release fadf873 may apply the same log."""

from __future__ import annotations

import pytest
from msgspec import structs

from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import (
    AdvanceVersioning,
    ApplySettings,
    OpenShard,
    ReplaceExtent,
    SetVersioning,
)
from objstore.model.buckets.settings import BucketSettings
from objstore.model.objects import Versioning
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.fakes.memory_state import MemoryState

ENABLED = Versioning.ENABLED


def versioned():
    kit, state = CommandKit(bucket_record().bucket_id), MemoryState()
    apply(state, kit.make(OpenShard))
    apply(state, kit.make(SetVersioning, versioning=ENABLED))
    return kit, state


@pytest.mark.parametrize(
    ("proof", "fields"),
    [
        (ApplySettings, {"settings": BucketSettings(1)}),
        (AdvanceVersioning, {"versioning": ENABLED, "generation": 1}),
    ],
)
def test_replayed_writes_are_deduplicated_in_a_cluster_only_once_a_feature_level_2_command_was_applied(
    proof, fields
):
    """Until then the result must be that of the release, which writes a second version."""
    kit, state = versioned()
    early, late = kit.put(b"early", b"x"), kit.put(b"late", b"x")
    first, second = (apply(state, early, is_cluster_entry=True) for _ in range(2))
    assert second.sequence == first.sequence + 1
    apply(state, kit.make(proof, **fields))
    first, second = (apply(state, late, is_cluster_entry=True) for _ in range(2))
    assert second == first


@pytest.mark.parametrize("later_ms", [-5_000, 0, 5_000])
def test_replay_after_an_overwrite_is_recognized_despite_clock_skew(later_ms):
    kit, state = versioned()
    put, delete = kit.put(b"key", b"x"), kit.delete(b"key")
    first, marker = apply(state, put), apply(state, delete)
    apply(state, structs.replace(kit.put(b"key", b"y"), at=put.at + later_ms))
    assert apply(state, put) == first
    assert apply(state, delete).version_id == marker.version_id
    assert apply(state, kit.put(b"next")).sequence == first.sequence + 3


def test_replayed_put_is_recognized_in_a_cluster_even_if_its_timestamp_is_later_than_the_original():
    kit, state = versioned()
    apply(state, kit.make(ApplySettings, settings=BucketSettings(1)))
    put = kit.put(b"key", b"x")
    first = apply(state, put, is_cluster_entry=True)
    apply(state, kit.put(b"key", b"y"), is_cluster_entry=True)
    assert apply(state, structs.replace(put, at=put.at + 60_000), is_cluster_entry=True) == first


def test_overwrite_that_is_not_a_replay_does_not_read_noncurrent_versions(monkeypatch):
    kit, state = versioned()
    monkeypatch.setattr(state, "noncurrent", None)
    for number, command in enumerate([*(kit.put(b"key") for _ in range(3)), kit.delete(b"key")]):
        apply(state, structs.replace(command, at=command.at + 10 * number))


def test_replayed_replace_extent_frees_no_live_data_and_consumes_a_sequence_number_like_older_releases():
    kit, state = versioned()
    put = kit.put_extent(b"key", 100)
    old = put.version.body.extent
    replace = kit.make(
        ReplaceExtent,
        key=b"key",
        version_id=put.version.version_id,
        upload_id=None,
        data_id=old.data_id,
        part=0,
        extent=kit.extent(100),
    )
    for command in (put, replace, replace):
        apply(state, command, is_cluster_entry=True)
    assert [extent for _, extent in state.garbage.values()] == [old]
    assert apply(state, kit.put(b"next"), is_cluster_entry=True).sequence == 4
