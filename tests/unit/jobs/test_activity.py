"""Job status collected from all nodes of a cluster."""

from __future__ import annotations

import asyncio

import msgspec

from objstore.jobs.activity import JobActivity
from objstore.jobs.job import Job, JobStatus, Scope
from objstore.jobs.runner import JobRunner
from objstore.model.errors import Unavailable
from tests.kit.fakes.router_client import router_with


class Fixed(Job):
    def __init__(self, name, scope, status):
        super().__init__()
        self.name, self.scope, self._status = name, scope, status

    async def work(self):
        raise AssertionError

    async def status(self):
        return self._status


def node(*, queued, swept=0, peers=()):
    repair = Fixed("repair", Scope.PARTITION_LEADER, JobStatus.of_queue(queued))
    sweep = Fixed("sweep", Scope.COORDINATOR, JobStatus(is_running=swept > 0, done=swept))
    return JobActivity(
        JobRunner([repair, sweep], are_drives_asleep=lambda: False), peers, lambda: 0
    )


class Peer:
    """Responds like a node, with fixed bytes, or not at all."""

    def __init__(self, address, response=None):
        self.address, self._response = address, response

    async def call(self, method, body=b"", *, deadline_s):
        if self._response is None:
            raise Unavailable("not connected")
        if isinstance(self._response, bytes):
            return self._response
        return await router_with(self._response.register).handle(method, body)


def test_queues_add_up_and_coordinator_jobs_count_once():
    peers = [Peer("b", node(queued=2, swept=70)), Peer("c", node(queued=4, swept=10))]
    jobs, silent = asyncio.run(node(queued=1, peers=peers).collect())
    assert jobs == {"repair": JobStatus.of_queue(7), "sweep": JobStatus(is_running=True, done=70)}
    assert silent == []


def test_the_parts_of_nodes_are_merged_by_subject_and_bounded():
    def changes(subjects, peers=()):
        status = JobStatus(parts=dict.fromkeys(subjects, JobStatus.of_queue(2)))
        runner = JobRunner(
            [Fixed("changes", Scope.PARTITION_LEADER, status)], are_drives_asleep=lambda: False
        )
        return JobActivity(runner, peers, lambda: 3)

    many = changes(f"b{number:03}" for number in range(500))
    jobs, _ = asyncio.run(changes(["b000", "z"], [Peer("b", many)]).collect())
    parts = jobs["changes"].parts
    assert (len(parts), parts["b000"].left, parts["z"].left) == (101, 4, 2)
    assert jobs["catalog-rebalance"] == JobStatus.of_queue(6)


def test_a_status_that_cannot_be_read_does_not_hide_the_others():
    class Unreadable(Fixed):
        async def status(self):
            raise Unavailable("no quorum")

    jobs = [Unreadable("a", Scope.NODE, None), Fixed("b", Scope.NODE, JobStatus.of_queue(1))]
    runner = JobRunner(jobs, are_drives_asleep=lambda: False)
    found, _ = asyncio.run(JobActivity(runner, (), lambda: 0).collect())
    assert (found["a"].error, found["b"].left) == ("its status is unknown: no quorum", 1)


def test_a_node_that_does_not_respond_is_named():
    jobs, silent = asyncio.run(node(queued=1, peers=[Peer("b")]).collect())
    assert (jobs["repair"].left, silent) == (1, ["b"])


def test_status_is_exchanged_with_nodes_of_the_first_release():
    released = msgspec.msgpack.encode({"repairs": 5, "is_sweeping": True, "swept": 9})
    jobs, _ = asyncio.run(node(queued=1, peers=[Peer("b", released)]).collect())
    assert (jobs["repair"].left, jobs["sweep"]) == (6, JobStatus(is_running=True, done=9))
    sent = asyncio.run(Peer("a", node(queued=3, swept=4)).call("jobs.figures", deadline_s=1))
    assert msgspec.msgpack.decode(sent).items() >= {"repairs": 3, "swept": 4}.items()
