"""What people see of the jobs of a cluster: those of all nodes, whichever they ask."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from objstore.jobs.activity import ActivityHandler
from objstore.jobs.node_jobs import JobFigures, NodeJobs
from objstore.model.errors import Unavailable


def node(address, *, waiting, is_coordinator=False, others=()):
    """The desk of a node with so much of everything waiting at the partitions that it leads."""

    async def queue(limit, **_):
        return range(min(limit, waiting))

    catalog = SimpleNamespace(repairs=queue, garbage=queue)
    report = SimpleNamespace(scanned=70)
    sweeper = SimpleNamespace(is_running=True, report=report, ended_at=5)
    rebuilder = SimpleNamespace(partitions_left=3, blocks_done=8)
    jobs = NodeJobs(sweeper, None, None, None, rebuilder, None)
    desk = ActivityHandler(lambda: jobs.count(catalog, lambda: is_coordinator), others)
    desk.address = address

    async def call(method, *, deadline_s):
        return await desk.methods[method](b"")

    desk.call = call
    return desk


def test_any_node_tells_of_the_jobs_of_all():
    """Whoever deletes a bucket, or has a drive filled, wants to know how far that is without a search for the right machine."""
    steward = node("b", waiting=2, is_coordinator=True)
    asked = node("a", waiting=1, others=[steward, node("c", waiting=4)])
    assert asyncio.run(asked.count()) == JobFigures(
        repairs=7,
        garbage=7,
        rebuild_left=3,
        rebuilt=8,
        is_sweeping=True,
        swept=70,
        sweep_ended=5,
    )


def test_a_node_that_does_not_answer_is_named():
    """To say that nothing waits would be a guess about what it leads."""

    async def call(_method, *, deadline_s):
        raise Unavailable("not connected")

    asked = node("a", waiting=1, others=[SimpleNamespace(address="b", call=call)])
    assert asyncio.run(asked.count()) == JobFigures(repairs=1, garbage=1, silent=("b",))
