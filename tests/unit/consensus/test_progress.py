"""The leader's flow control state for one follower."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.consensus.progress import Progress, ProgressState
from objstore.model.instant import Instant


def test_leader_sends_one_entry_at_a_time_while_probing_a_followers_log():
    progress = Progress(next_index=5)
    assert progress.capacity(100) == 1
    progress.sent(5)
    assert (progress.capacity(100), progress.next) == (0, 5)
    progress.timed_out()
    assert progress.capacity(100) == 1


def test_acknowledged_probe_lets_the_leader_pipeline_entries():
    progress = Progress(next_index=5)
    progress.sent(5)
    assert progress.accepted(5)
    assert not progress.accepted(5)
    assert (progress.state, progress.next, progress.capacity(10)) == (
        ProgressState.REPLICATE,
        6,
        10,
    )
    progress.sent(9)
    assert (progress.next, progress.capacity(10)) == (10, 6)
    progress.timed_out()
    assert (progress.state, progress.next) == (ProgressState.PROBE, 6)


def test_leader_sends_no_entries_until_the_follower_acknowledges_its_image():
    """Replies to older messages must not resume replication."""
    progress = Progress(next_index=5)
    progress.needs_image(index=40, deadline=Instant(9))
    progress.rejected(probe_next=2)
    progress.timed_out()
    assert progress.accepted(3)
    assert (progress.state, progress.capacity(10)) == (ProgressState.IMAGE, 0)
    assert progress.accepted(41)
    assert (progress.state, progress.next) == (ProgressState.REPLICATE, 42)


def test_leader_probes_the_follower_after_an_image_transfer_ends():
    progress = Progress(next_index=5)
    progress.accepted(3)
    progress.needs_image(index=40, deadline=Instant(9))
    progress.end_image()
    assert (progress.state, progress.next, progress.capacity(10)) == (ProgressState.PROBE, 4, 1)


steps = st.one_of(
    st.tuples(st.just("accepted"), st.integers(0, 20)),
    st.tuples(st.just("rejected"), st.integers(1, 20)),
    st.tuples(st.just("timed_out"), st.just(0)),
    st.tuples(st.just("sent"), st.integers(0, 3)),
    st.tuples(st.just("end_image"), st.just(0)),
)


@given(st.lists(steps, max_size=30))
@settings(max_examples=200, deadline=None)
def test_acknowledged_index_of_a_follower_never_decreases_and_stays_below_its_next_index(history):
    """Replies may arrive in any order."""
    progress = Progress(next_index=10)
    for name, value in history:
        before = progress.match
        if name == "rejected":
            progress.rejected(probe_next=value)
        elif name == "sent":
            progress.sent(progress.next - 1 + value)
        elif name == "accepted":
            progress.accepted(value)
        else:
            getattr(progress, name)()
        assert progress.match >= before
        assert progress.match < progress.next
