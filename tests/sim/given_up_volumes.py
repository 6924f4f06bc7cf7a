"""A fixed sequence for the control-plane simulation, with the same command line.

One node misses a rebuild of etcd. The others lose their volumes, and an operator recovers from that node. The volumes return.
"""

from __future__ import annotations

import sys

from objstore.etcd.drives.startup_location import has_member
from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.scenario import Scenario


class GivenUpVolumes(Scenario):
    """The operator's rebuild must outrank those that only the given-up volumes know."""

    async def play(self) -> None:
        if not self._is_automatic or len(self._hosts) > 3:
            return
        cluster = self.cluster
        self._restore()
        await self._expect_service("the cluster does not start")
        absent, *others = self._chance.sample(self._hosts, 3)
        self._crash(absent)
        for number in range(1, self._chance.randint(2, 3)):
            await self._wait(8)
            for host in others:
                self._fail(host, next(filter(has_member, host.drives), host.drives[0]))
            await self._wait(30, lambda n=number: cluster.events["control_store_begins_anew"] >= n)
            await self._accepts_change()
            for host in others:
                self._repair(host)
        for host in others:
            self._exchange(host, "empty")
        await self._give_up_volumes()


if __name__ == "__main__":
    sys.exit(simulation.main(GivenUpVolumes))
