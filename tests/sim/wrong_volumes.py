"""A fixed sequence for the control-plane simulation, with the same command line.

All nodes start on empty volumes, and so create a second cluster. Then they get their original volumes back, one by one.
"""

from __future__ import annotations

import sys

from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.cluster import Violation
from tests.kit.control_simulation.host import Host, swap
from tests.kit.control_simulation.scenario import Scenario


def _exchange(host: Host) -> None:
    """Keep the unused volumes out of sight, because a node formats no directory beside a drive of another store."""
    host.kill()
    for drive in host.drives:
        unused = drive.parents[1] / "unused" / host.name / drive.name
        unused.mkdir(parents=True, exist_ok=True)
        swap(drive, unused)


class WrongVolumes(Scenario):
    """The original nodes must never exit, and must serve as soon as they are a majority."""

    async def play(self) -> None:
        cluster, hosts = self.cluster, self._hosts
        self._restore()
        await self._expect_service("the cluster does not start")
        changes, cluster.acknowledged = cluster.acknowledged, {}
        for host in hosts:
            _exchange(host)
        self._restore()
        await self._expect_service("the second cluster does not start")
        cluster.acknowledged = {}
        for count, host in enumerate(hosts, 1):
            _exchange(host)
            self._start(host)
            await self._wait(self._chance.choice([0, 1, 12]))
            if 2 * count == len(hosts):
                await self._expect_tie()
            if 2 * count > len(hosts) and not await self._wait(60, lambda: hosts[0].node):
                raise Violation("no service: most nodes have their original volumes")
        cluster.acknowledged = changes
        await self._expect_service("all nodes have their original volumes")
        if cluster.events["node_exited"] or "out of range" in "".join(cluster.trace):
            raise Violation("two clusters: one has made a node or an etcd member of the other exit")

    async def _expect_tie(self) -> None:
        await self._wait(15)
        if self.cluster.etcd.servers:
            raise Violation("two clusters: an etcd runs although each has half of the nodes")
        for host in self._hosts:
            if "wrong volumes" not in host.readiness.notices().get("etcd-member", ""):
                raise Violation(f"false status: {host} does not say what it waits for")
        self._note("both halves wait")


if __name__ == "__main__":
    sys.exit(simulation.main(WrongVolumes))
