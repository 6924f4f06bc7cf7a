"""A fixed sequence for the control-plane simulation, with the same command line.

A node without a working drive writes for itself while the other mirrors lag. Then the power fails, and etcd loses its data.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from itertools import permutations

from objstore.etcd.drives.startup_location import ETCD_FOLDER
from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.network import ETCD, Route
from tests.kit.control_simulation.scenario import Scenario


class TemporaryMirror(Scenario):
    """The rebuilt etcd must have each write that succeeded."""

    async def play(self) -> None:
        if not self._is_automatic:
            return
        cluster, (writer, *others) = self.cluster, self._hosts
        self._restore()
        await self._expect_service("the cluster does not start")
        for drive in writer.drives:
            self._fail(writer, drive)
        await self._wait(12)
        for host in others:
            host.process.disk_s = 2.0
        for _ in range(3):
            change = cluster.change(writer, cluster.running()[writer], is_by_client=False)
            await asyncio.wait([cluster.spawn(writer, change)], timeout=10)
        for host in self._hosts:
            self._crash(host)
        for drive in [drive for host in others for drive in host.drives]:
            shutil.rmtree(drive / ETCD_FOLDER, ignore_errors=True)
        self._restore()
        await self._expect_service("all disks and links are back")
        await self._start_with_temporary_mirrors()

    async def _start_with_temporary_mirrors(self) -> None:
        """No mirror can return to a drive before its node has registered, so that write must not wait for one."""
        for host in self._hosts:
            self._crash(host)
        self._cut(*(Route(a.name, b.name, ETCD) for a, b in permutations(self._hosts, 2)))
        for host in self._hosts:
            self._start(host)
        await self._wait(3)
        for host in self._hosts:
            for drive in host.drives:
                self._fail(host, drive)
        self._restore()
        await self._expect_service("the drives have failed for a moment during the start")


if __name__ == "__main__":
    sys.exit(simulation.main(TemporaryMirror))
