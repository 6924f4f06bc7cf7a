"""Jobs find a node, and another one when that is gone."""

from __future__ import annotations

from objstore.cluster.control.store import Item
from objstore.metadata.coordinator.jobs import JobRecord, decode_job, hand_out


def test_jobs_of_nobody_and_of_lost_nodes_go_to_those_with_least_to_do():
    """A node that works must not lose its job, and none of the others be given everything."""
    jobs = {
        "jobs/1": JobRecord("move", "a", b"17"),
        "jobs/2": JobRecord("move", "lost", b"42"),
        "jobs/3": JobRecord("move"),
        "jobs/4": JobRecord("move", "lost", is_done=True),
    }
    found = hand_out(jobs, {"a", "b", "c"})
    assert found == {"jobs/2": JobRecord("move", "b", b"42"), "jobs/3": JobRecord("move", "c")}
    assert hand_out(jobs, set()) == {}


def test_a_job_of_today_is_read_for_ever():
    """Jobs outlive the version that began them; fields that come later have defaults."""
    data = bytes.fromhex("01621e45bf8ddef88c94a46d6f7665a161c4023137c2")
    assert decode_job(Item("jobs/1", data, 1)) == JobRecord("move", "a", b"17")
