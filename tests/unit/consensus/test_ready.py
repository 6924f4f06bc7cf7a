"""`Ready`, `LogState` and `LogConfig`."""

from __future__ import annotations

import pytest

from objstore.consensus import (
    Entry,
    Epoch,
    HardState,
    LogConfig,
    LogState,
    Membership,
    Ready,
    ReplicaId,
    ReplicaImage,
)

A, B = ReplicaId("a@1"), ReplicaId("b@1")


@pytest.mark.parametrize(
    ("ready", "expected"),
    [
        (Ready(), False),
        (Ready(committed=[Entry(1, 1)]), False),
        (Ready(hard_state=HardState(Epoch(1))), True),
        (Ready(image=ReplicaImage(1, 1, Membership())), True),
        (Ready(truncate_from=3), True),
        (Ready(entries=[Entry(1, 1)]), True),
    ],
)
def test_ready_must_be_persisted_only_if_it_changes_durable_state(ready, expected):
    """The driver skips the transaction otherwise."""
    assert ready.must_persist is expected


@pytest.mark.parametrize(
    ("ready", "expected"),
    [
        (Ready(entries=[Entry(1, 1)]), True),
        (Ready(hard_state=HardState(Epoch(1)), entries=[Entry(1, 1)]), False),
        (Ready(image=ReplicaImage(1, 1, Membership())), False),
        (Ready(truncate_from=1, entries=[Entry(1, 1)]), False),
    ],
)
def test_appends_may_be_sent_before_fsync_only_if_no_vote_image_or_truncation_awaits_that_fsync(
    ready, expected
):
    """They must not refer to a promise or truncation that is not durable yet."""
    assert ready.may_send_appends_early is expected


def test_initial_membership_does_not_depend_on_the_order_in_which_voters_are_listed():
    """All first voters start with the same membership, in whatever order they are listed."""
    assert LogState.initial(B, A) == LogState(membership=Membership((A, B)))


def test_state_is_checksummed_at_positive_multiples_of_the_configured_interval():
    config = LogConfig(replica=A, state_hash_every=10)
    assert [index for index in range(25) if config.is_hash_point(index)] == [10, 20]
