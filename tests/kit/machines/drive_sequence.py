"""Random sequences of drive and node faults, each checked against the fault tolerance that the store reports.

A step that destroys data is taken only if the store promises to lose nothing by it. The other steps may exceed the promise,
because they are undone at the end. So everything that was acknowledged must be readable after every sequence.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Final

from tests.kit.machines.drive_rig import SERVING, DriveRig, limit, summary
from tests.kit.waiting import wait_until

__all__ = ["DriveSequence", "wait_after_node_loss"]

_MINUTE_S: Final = 60.0


def wait_after_node_loss(rig: DriveRig) -> None:
    """Wait for the minute that the promise for a drive after a node assumes, or until the store says that it is ready."""
    with suppress(TimeoutError):
        wait_until(rig.promise, "", _MINUTE_S, accept=lambda p: limit(p, "reads") > 0, every_s=0.5)


class DriveSequence:
    """Two to four steps on a healthy store, which is healthy again afterwards."""

    def __init__(self, rig: DriveRig, seed: int) -> None:
        self._rig = rig
        self._random = Random(seed)
        self._promise = rig.healthy
        self._is_redundant = True
        """No step has exceeded the promise of no data loss, so the offline drives are dispensable."""

    def play(self) -> None:
        rig, ledger = self._rig, self._rig.ledger
        for _ in range(self._random.randint(2, 4)):
            if self._promise is not None:
                self._random.choice(self._possible_steps())()
        dispensable = rig.having("failed") if self._is_redundant else []
        replaced = [drive for drive in dispensable if self._random.random() < 0.5]
        rig.tell(f"restore the hardware, with new drives for {replaced}")
        rig.restore(replaced)
        rig.wait_until_healed()
        rig.serve(ledger.reads())
        rig.serve(ledger.deletions())
        rig.check_logs()

    def _possible_steps(self) -> list[Callable[[], None]]:
        rig, promise = self._rig, self._promise
        is_cluster, is_whole = len(rig.nodes) > 1, len(rig.processes) == len(rig.nodes)
        can_destroy = self._is_redundant and limit(promise, "no_data_loss") >= 1
        conditions = {
            self._fail: True,
            self._fail_two: True,
            self._unmount: True,
            self._fill: True,
            self._reorder: True,
            self._restart: True,
            self._roll_back: can_destroy,
            self._replace: can_destroy or (self._is_redundant and rig.having("failed")),
            self._bring_back: rig.having("failed", "unmounted", "full"),
            self._swap: is_cluster,
            self._lose_node: is_cluster and is_whole,
            self._lose_node_and_drive: is_whole
            and limit(promise, "reads", "drives_after_node") > 0,
            self._start_node: not is_whole,
        }
        return [step for step, is_possible in conditions.items() if is_possible]

    def _sound_drives(self) -> list[int]:
        """Return the drives without a fault, in random order, of the running nodes that have at least two."""
        rig = self._rig
        groups = [
            [drive for drive in rig.drives_of(node) if drive not in rig.faults]
            for node in sorted(rig.processes)
        ]
        drives = [drive for group in groups if len(group) > 1 for drive in group]
        return self._random.sample(drives, len(drives))

    def _expect(self, text: str, count: int, kind: str = "drives") -> set[str]:
        """Announce a step that loses `count` of a kind, and return the guarantees that are promised to survive it."""
        self._is_redundant &= not count or limit(self._promise, "no_data_loss", kind) >= count
        promised = {name for name in SERVING if limit(self._promise, name, kind) >= count}
        self._rig.tell(f"{text}; promised: {', '.join(sorted(promised)) or 'nothing'}")
        return promised

    def _expect_restart(self, text: str, count: int) -> set[str]:
        """A store that accepts no writes may serve reads only until its next restart."""
        promised = self._expect(text, count)
        return promised if promised == SERVING else set()

    def _check(self, promised: set[str]) -> None:
        rig, ledger = self._rig, self._rig.ledger
        if not rig.wait_for_detection(is_promised=promised == SERVING) and not promised:
            self._promise = None
        else:
            rig.serve([*ledger.reads(is_complete=False), *ledger.writes()], promised)
            self._promise = rig.promise()
        rig.tell(f"  {summary(self._promise)}")

    def _damage(self, fault: str, drives: list[int]) -> None:
        was_redundant = self._is_redundant
        promised = self._expect(f"drives {drives} {fault}", len(drives))
        if fault == "full":
            self._is_redundant = was_redundant
        self._rig.damage(fault, *drives)
        self._check(promised)

    def _fail(self) -> None:
        self._damage("failed", self._sound_drives()[:1])

    def _fail_two(self) -> None:
        drives = self._sound_drives()
        node = self._rig.node_of(drives[0])
        if (
            sum(self._rig.node_of(drive) == node for drive in drives) == 2
        ):  # Leave the node a drive.
            drives[1:] = [drive for drive in drives if self._rig.node_of(drive) != node]
        self._damage("failed", drives[:2])

    def _unmount(self) -> None:
        self._damage("unmounted", self._sound_drives()[:1])

    def _fill(self) -> None:
        self._damage("full", self._sound_drives()[:1])

    def _swap(self) -> None:
        one, *others = self._sound_drives()
        other = next(d for d in others if self._rig.node_of(d) != self._rig.node_of(one))
        promised = self._expect_restart(f"swap drives {one} and {other} between nodes", 2)
        self._rig.swap(one, other)
        self._check(promised)

    def _reorder(self) -> None:
        one, *others = self._sound_drives()
        other = next(d for d in others if self._rig.node_of(d) == self._rig.node_of(one))
        promised = self._expect_restart(f"reorder drives {one} and {other}", 0)
        self._rig.swap(one, other)
        self._check(promised)

    def _roll_back(self) -> None:
        drive = self._sound_drives()[0]
        promised = self._expect(f"save an image of drive {drive}", 0)
        self._rig.drives.save(drive)
        self._rig.serve(self._rig.ledger.writes(), promised)
        self._promise = self._rig.promise()
        if limit(self._promise, "no_data_loss") >= 1:
            promised = self._expect_restart(f"put the old image of drive {drive} back", 1)
            self._rig.put_back(drive)
            self._check(promised)

    def _replace(self) -> None:
        failed = self._rig.having("failed")
        drive = self._random.choice(failed or self._sound_drives())
        promised = self._expect_restart(f"replace drive {drive}", 0 if failed else 1)
        self._rig.replace(drive)
        self._check(promised)

    def _bring_back(self) -> None:
        drive = self._random.choice(self._rig.having("failed", "unmounted", "full"))
        promised = self._expect_restart(f"bring drive {drive} back", 0)
        self._rig.bring_back(drive)
        self._check(promised)

    def _ending(self) -> tuple[int, Callable[[int], None]]:
        rig = self._rig
        node = self._random.choice(sorted(rig.processes))
        return node, self._random.choice((rig.stop, rig.kill))

    def _restart(self) -> None:
        node, end = self._ending()
        promised = self._expect_restart(f"{end.__name__} and start node {node}", 0)
        end(node)
        self._rig.start(node)
        self._check(promised)

    def _lose_node(self) -> None:
        node, end = self._ending()
        promised = self._expect(f"{end.__name__} node {node}", 1, "nodes")
        end(node)
        self._check(promised)

    def _lose_node_and_drive(self) -> None:
        before = self._promise
        self._lose_node()
        wait_after_node_loss(self._rig)
        self._promise, drive = before, self._sound_drives()[0]
        promised = self._expect(f"drive {drive} failed after the node", 1, "drives_after_node")
        self._rig.damage("failed", drive)
        self._check(promised)

    def _start_node(self) -> None:
        (node,) = set(self._rig.nodes) - self._rig.processes.keys()
        promised = self._expect_restart(f"start node {node}", 0)
        self._rig.start(node)
        self._check(promised)
