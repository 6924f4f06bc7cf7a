"""The coordinator driver: it acts on events, and retries writes that etcd drops."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress

from objstore.cluster.control.keys import LEADERS_KEY
from objstore.metadata.coordinator import driver as driver_module
from objstore.metadata.coordinator.core import NodeReport
from objstore.metadata.coordinator.driver import CoordinatorDriver
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import decode_assignments
from objstore.model.errors import NotLeader
from objstore.runtime.tasks import background
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd


class Electing(MemoryEtcd):
    """Drops the first write, as etcd does while it has no leader."""

    is_electing = True

    async def put(self, *arguments, **options):
        if self.is_electing:
            self.is_electing = False
            await asyncio.Event().wait()
        return await super().put(*arguments, **options)


def test_write_dropped_by_etcd_is_retried(tmp_path, set_timeouts):
    """If a drive failure takes down etcd's leader, partitions must not stay leaderless until etcd times out."""
    set_timeouts(election_s=0.1)

    async def scenario():
        async with following(tmp_path, Electing()) as control:
            driver = CoordinatorDriver(
                control,
                "a",
                layout=lambda: None,
                has_failed=None,
                clock=float,
                is_calm=lambda: False,
            )
            is_coordinator = asyncio.Event()

            async def duty(_store):
                is_coordinator.set()

            async with asyncio.TaskGroup() as group:
                work = group.create_task(driver.run([duty]))
                await is_coordinator.wait()
                work.cancel()
            with suppress(asyncio.CancelledError):
                await work

    asyncio.run(scenario())


def test_coordinator_assigns_a_new_leader_on_a_failure_report_without_waiting_for_its_periodic_timer(
    tmp_path, monkeypatch
):
    """Reports can arrive before the new coordinator knows that it has won, and before its first job has run."""
    monkeypatch.setattr(driver_module, "TICK_S", 1e9)
    layout = Layout(1, frozenset("abc"), {f"r{n}": n for n in "abc"}, {0: ("ra", "rb", "rc")})
    layouts = [None]

    async def finish_bootstrap(_store):
        layouts.append(layout)

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            driver = CoordinatorDriver(
                control,
                "a",
                layout=lambda: layouts[-1],
                has_failed=None,
                clock=float,
                is_calm=lambda: False,
            )
            changes = control.watch(LEADERS_KEY, after_revision=await control.revision())

            def report(node, down):
                driver.record_report(NodeReport(node, (f"r{node}",), down=(down,), ring_version=1))

            async def next_leader():
                return decode_assignments((await anext(changes)).value)[0].leader

            for node in "ab":
                with suppress(NotLeader):
                    report(node, down="c")
            async with aclosing(changes), background(lambda: driver.run([finish_bootstrap])):
                assert await next_leader() == "ra"
                for node in "bc":
                    report(node, down="a")
                assert await next_leader() == "rb"

    asyncio.run(scenario())
