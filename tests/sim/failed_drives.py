"""A fixed sequence for the control-plane simulation, with the same command line.

The nodes of most etcd members lose all their drives, and an operator runs `cluster recover`. Then either the drives are
replaced, or those nodes start alone with them.
"""

from __future__ import annotations

import shutil
import sys

from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.cluster import Violation
from tests.kit.control_simulation.host import Host
from tests.kit.control_simulation.scenario import Scenario


def _wipe(host: Host) -> None:
    """The directories keep their inodes, which tells them from mount points without a drive."""
    for drive in host.failed:
        drive.unlink()
        drive.with_suffix(".failed").rename(drive)
        for entry in drive.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


class FailedDrives(Scenario):
    """The command must refuse while the drives can return, because they hold a majority of the old etcd."""

    async def play(self) -> None:
        is_replaced, hosts = self._chance.random() < 0.5, self._hosts
        self._restore()
        await self._expect_service("the cluster does not start")
        survivor, *failing = [host for host in hosts if host.member]
        for host in failing:
            self._note(f"the drives of {host} fail")
            for drive in host.drives:
                host.fail(drive, is_cached=True)
        await self._wait(3)
        await self._run_recover(survivor)
        await self._wait(30, lambda: "cluster recover:" in "".join(self.cluster.trace))
        if is_replaced:
            for host in failing:
                _wipe(host)
            await self._run_recover(survivor)
            if not await self._wait(
                30, lambda: survivor.member and survivor.member.working_leader()
            ):
                raise Violation("no service: the operator has replaced the drives")
            return
        for host in hosts:
            self._crash(host)
        for host in failing:
            self._repair(host)
            self._start(host)
        await self._wait(8)
        self._restore()
        await self._expect_service("all disks and links are back")


if __name__ == "__main__":
    sys.exit(simulation.main(FailedDrives))
