"""A fixed sequence for the control-plane simulation, with the same command line.

The only voter of a rebuilt etcd loses its last drive, and notices that while the nodes decide on the next rebuild.
Later it starts alone, with that drive.
"""

from __future__ import annotations

import asyncio
import sys

from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.scenario import Scenario


class LastDrive(Scenario):
    """No other etcd may replace the one on that drive, because the node cannot record that it has left it."""

    async def play(self) -> None:
        if not self._is_automatic:
            return
        cluster, hosts = self.cluster, self._hosts
        self._restore()
        await self._expect_service("the cluster does not start")
        if self._chance.random() < 0.5:  # The other nodes then remember the voters.
            self._crash(hosts[-1])
        await self._wait(3)
        for host in cluster.running():
            self._fail(host, host.drives[0])
        mirrors = [node.etcd.home.control for node in cluster.running().values()]
        async with asyncio.timeout(60):
            while not all(each.position.recoveries for each in mirrors):  # noqa: ASYNC110
                await asyncio.sleep(0.001)
        founder = next(host for host in hosts if host.member)
        if self._chance.random() < 0.3:
            founder.process.disk_s = self._chance.uniform(0, 0.5)
        else:
            decided = asyncio.Event()
            cluster.on_event["control_store_begins_anew"] = lambda _host: decided.set()
            founder.detection = decided.wait
        self._fail(founder, last := founder.drives[1])
        if self._chance.random() < 0.8:  # It reports no free space, so another node rebuilds etcd.
            last.unlink()
            last.symlink_to(last)
        await self._wait(8)
        for host in hosts:
            self._crash(host)
        founder.process.disk_s = 0.001
        self._repair(founder)
        self._start(founder)
        await self._wait(self._chance.choice([0, 8, 8]))
        self._send_changes()
        await self._wait(self._chance.choice([0, 1]))
        self._restore()
        await self._expect_service("all disks and links are back")


if __name__ == "__main__":
    sys.exit(simulation.main(LastDrive))
