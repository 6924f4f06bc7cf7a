"""A store whose drives are ext4 filesystems, with the faults of its hardware and the checks of its promises.

Drives are numbered through all nodes. The *promise* is the response to `GET tolerance`. Use the rig under `run_isolated`.
"""

from __future__ import annotations

import http.client
import re
import shutil
import subprocess
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from time import monotonic
from typing import Any, Final

from objstore.observability.fatal_errors import EXIT_CATALOG_FAILED
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.ledger import Ledger, Request
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE, with_timeouts
from tests.kit.waiting import wait_until

__all__ = ["FAILOVER_S", "SERVING", "DriveRig", "drive_rig", "limit", "summary"]

SERVING: Final = frozenset({"reads", "writes"})
FAILOVER_S: Final = 90.0
"""The time in which a fault must be detected and promised requests must succeed, also on a loaded machine."""
_HEALING_S: Final = 180.0
_UNPROMISED_S: Final = 8.0
"""The time to wait for a status that the store has not promised to serve."""
_SIZE_MIB: Final = 1024
_CAUSES: Final = re.compile(
    r"(?m)(?<=T)\S+Z \[(?:warning|error) *\] (?:request_failed|drive_|node_|shard_|serving_).*"
)
"""The log lines that explain a failed request. CI shows only the output of a test."""
_TUNED: Final = {
    **few_partitions(8),
    **FEW_FOLDERS,
    **BUSY_MACHINE,
    "objstore.etcd.member.local_member.RETRY_MAX_S": 1.0,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
    "objstore.jobs.healing.repair._IDLE_S": 0.5,
    "objstore.etcd.members_job._INTERVAL_S": 1.0,
    **with_timeouts(demote_s=3.0, fallback_s=2.0),
}
Promise = dict[str, Any] | None
"""None if the store does not respond."""


def limit(promise: Promise, guarantee: str, kind: str = "drives") -> int:
    """Return the number of losses that a guarantee survives, or -1 if it does not hold."""
    found = promise and promise[guarantee][kind]
    return int(found["count"]) if found else -1


def summary(promise: Promise) -> str:
    """Return the limits by nodes, drives and drives after a node, in one line."""
    if promise is None:
        return "no status"
    kinds = [kind for kind in ("nodes", "drives", "drives_after_node") if promise["reads"][kind]]
    return ", ".join(
        f"{guarantee} {'/'.join(str(limit(promise, guarantee, kind)) for kind in kinds)}"
        for guarantee in ("no_data_loss", "reads", "writes")
    )


@contextmanager
def drive_rig(folder: Path, layout: str, name: str) -> Iterator[DriveRig]:
    """Yield a new, healthy store of a layout such as `4x4`. After a failure, its logs are in `results/drives/NAME/`."""
    nodes, width = map(int, layout.split("x"))
    drives = LoopDrives(folder, count=nodes * width, size_mib=_SIZE_MIB)
    drives.directories = [folder / f"node-{n // width}" / f"d{n}" for n in range(nodes * width)]
    with drives, DriveRig(folder, drives, nodes) as rig:
        try:
            rig.bootstrap()
            yield rig
        except Exception as error:
            kept = CURRENT / "results" / "drives" / name
            kept.mkdir(parents=True, exist_ok=True)
            for log in sorted(folder.glob("*.log")):
                shutil.copy(log, kept)
                for line in _CAUSES.findall(log.read_text(errors="replace"))[-6:]:
                    error.add_note(f"{log.stem} {' '.join(line.split())[:300]}")
            error.add_note(f"Faults: {rig.faults}. The logs are in {kept}.")
            raise


class DriveRig(MixedCluster):
    """Use `drive_rig` to create one."""

    def __init__(self, folder: Path, drives: LoopDrives, nodes: int) -> None:
        super().__init__(folder, nodes=nodes, tuned=_TUNED)
        self.drives = drives
        self.width = len(drives.directories) // nodes
        self.ledger = Ledger(self)
        self.faults: dict[int, str] = {}
        """The drives that are `failed`, `unmounted`, `full` or `swapped`."""
        self.healthy: Promise = None
        """The promise of the new store."""
        self._swaps: list[tuple[int, int]] = []
        self._absent_at_start: set[int] = set()
        self._started_s = monotonic()

    def directories(self, node: int) -> list[Path]:
        return [self.drives.directories[drive] for drive in self.drives_of(node)]

    def drives_of(self, node: int) -> range:
        return range(node * self.width, (node + 1) * self.width)

    def node_of(self, drive: int) -> int:
        return drive // self.width

    def having(self, *faults: str) -> list[int]:
        return sorted(drive for drive, fault in self.faults.items() if fault in faults)

    def tell(self, text: str) -> None:
        print(f"{monotonic() - self._started_s:7.1f} s  {text}", flush=True)  # noqa: T201 - needed to replay a failure

    def bootstrap(self) -> None:
        self.start_all()
        self.operate("wait", "--timeout", str(_HEALING_S))
        self.serve([self.ledger.first_write()])
        self.serve(self.ledger.writes())
        self.healthy = self.wait_until_healed()
        self.tell(f"started: {summary(self.healthy)}")

    def operate(self, *words: str) -> None:
        """Run a `cluster` command that must succeed, unless the store is standalone."""
        if len(self.nodes) > 1:
            done = self.ask(*words)
            assert done.returncode == 0, done.stdout + done.stderr

    def ask(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.cluster_command(min(self.processes), *words)

    # --- hardware

    def start(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        self._absent_at_start -= set(self.drives_of(node))
        self._absent_at_start |= set(self.drives_of(node)) & {*self.having("failed", "unmounted")}
        super().start(node, code, options)

    @contextmanager
    def stopped(self, drives: Iterable[int]) -> Iterator[None]:
        """Stop the running nodes of some drives for the duration of the block."""
        nodes = sorted({*map(self.node_of, drives)} & self.processes.keys())
        self.stop(*nodes)
        yield
        for node in nodes:
            self.start(node)

    def damage(self, fault: str, *drives: int) -> None:
        """Make drives `failed`, `unmounted` or `full`."""
        cause = {
            "failed": self.drives.fail,
            "unmounted": self.drives.unmount,
            "full": self.drives.fill,
        }
        for drive in drives:
            cause[fault](drive)
            self.faults[drive] = fault

    def swap(self, one: int, other: int) -> None:
        with self.stopped((one, other)):
            self.drives.swap(one, other)
        if self.node_of(one) != self.node_of(other):
            self._swaps.append((one, other))
            self.faults |= {one: "swapped", other: "swapped"}

    def put_back(self, drive: int) -> None:
        """Replace a drive by its saved image."""
        with self.stopped([drive]):
            self.drives.unmount(drive)
            self.drives.mount_saved(drive)

    def replace(self, *drives: int) -> None:
        """Put empty drives in, as docs/directories.md describes."""
        with self.stopped(drives):
            for drive in drives:
                self._vacate(drive)
                self.drives.mount_new(drive)

    def bring_back(self, drive: int) -> None:
        """Undo `damage`. The node is restarted only if it started without the drive."""
        with self.stopped({drive} & self._absent_at_start):
            self._undo(drive)

    def restore(self, replaced: Collection[int] = ()) -> None:
        """Undo all faults and start all nodes. The `replaced` drives come back empty."""
        with self.stopped({*replaced, *self.having("swapped"), *self._absent_at_start}):
            while self._swaps:
                self.drives.swap(*self._swaps.pop())
            for drive in replaced:
                self._vacate(drive)
                self.drives.mount_new(drive)
            for drive in self.having("failed", "unmounted", "full"):
                self._undo(drive)
            self.faults.clear()
        for node in set(self.nodes) - self.processes.keys():
            self.start(node)

    def _vacate(self, drive: int) -> None:
        if self.faults.pop(drive, "") != "unmounted":
            self.drives.unmount(drive)
        written = [*self.drives.directories[drive].iterdir()]
        assert not written, f"the bare mount point was written to: {written}"

    def _undo(self, drive: int) -> None:
        fault = self.faults[drive]
        if fault == "full":
            self.drives.make_room(drive)
            del self.faults[drive]
            return
        self._vacate(drive)
        if fault == "failed":  # Open files keep the failed filesystem alive, so mount a copy.
            self.drives.save(drive)
            self.drives.mount_saved(drive)
        else:
            self.drives.mount(drive)

    # --- status

    def get(self, node: int, path: str) -> Any:
        """Return the response of the admin API, or None."""
        try:
            return self.admin(node, path)
        except (OSError, http.client.HTTPException):
            return None

    def promise(self) -> Promise:
        return self.get(min(self.processes), "tolerance") if self.processes else None

    def online(self, node: int) -> set[int] | None:
        """Return the drives that a node reports as online, or None if it does not respond."""
        if (status := self.get(node, "cluster")) is None:
            return None
        names = (Path(drive["directory"]).name for drive in status["drives"] if drive["is_up"])
        return {int(name.removeprefix("d")) for name in names}

    def wait_for_detection(self, *, is_promised: bool) -> bool:
        """Wait until no node reports a lost drive as online. Return False if a store that promised nothing does not get there."""
        lost = {*self.having("failed", "unmounted")}
        lost.update(d for n in self.nodes if n not in self.processes for d in self.drives_of(n))

        def wrong() -> dict[int, object]:
            self._check_processes(is_promised=is_promised)
            views = {node: self.online(node) for node in self.processes}
            return {
                node: "no status" if view is None else view & lost
                for node, view in views.items()
                if view is None or view & lost
            }

        try:
            timeout_s = FAILOVER_S if is_promised else _UNPROMISED_S
            wait_until(wrong, "lost drives are online", timeout_s, accept=_is_empty, every_s=0.3)
        except TimeoutError:
            if is_promised:
                raise
            return False
        return bool(self.processes)

    def _check_processes(self, *, is_promised: bool) -> None:
        """Only a standalone server may refuse to start or end itself, and only if too many drives are missing."""
        for node, process in list(self.processes.items()):
            if (code := process.poll()) is not None:
                is_refusal = (
                    code in {2, EXIT_CATALOG_FAILED} and len(self.nodes) == 1 and not is_promised
                )
                assert is_refusal, f"node {node} exited with {code}:\n{self.log(node)[-3000:]}"
                del self.processes[node]

    def wait_until_healed(self) -> Promise:
        """Wait until every node has all drives online, and the promise is that of the new store."""
        reports: list[Promise] = []

        def obstacle() -> str:
            self._check_processes(is_promised=True)
            reports.append(promise := self.promise())
            is_short = self.healthy is not None and summary(promise) != summary(self.healthy)
            if promise is None or promise["is_lower_bound"] or is_short:
                return f"the promise is {promise}"
            views = {node: self.online(node) or set() for node in self.nodes}
            is_whole = all(len(view) == len(self.drives.directories) for view in views.values())
            return "" if is_whole else f"the online drives are {views}"

        wait_until(obstacle, "healing", _HEALING_S, accept=_is_empty, every_s=0.5)
        return reports[-1]

    # --- requests

    def serve(self, requests: Iterable[Request], promised: Collection[str] = SERVING) -> None:
        """Require that requests succeed after a failover, if their guarantee is in `promised` or the status promises it now."""
        pending, errors = list(requests), list[str]()

        def failures() -> list[str]:
            self._check_processes(is_promised=bool(promised))
            now = None if SERVING.issubset(promised) else self.promise()
            due = {*promised, *(name for name in SERVING if limit(now, name) >= 0)}
            failed = self.ledger.send(one for one in pending if one.guarantee in due)
            pending[:] = failed
            errors.extend(failed.values())
            return [*failed.values()]

        def context() -> str:
            return f"promised before: {sorted(promised)}; now: {self.promise()}"

        wait_until(failures, context, FAILOVER_S, accept=_is_empty, every_s=0.5)
        if errors:
            self.tell(
                f"  {len(errors)} requests failed during the failover; the last: {errors[-1]}"
            )

    def check_logs(self) -> None:
        for node in self.nodes:
            # `_check_processes` has judged whether the server was right to end.
            log = re.sub(r"catalogue_failed.*?(?=Z \[|\Z)", "", self.log(node), flags=re.DOTALL)
            _, found, rest = log.partition("Traceback")
            end = rest.partition("Z [")[0][-3000:]
            assert not found, f"node {node} logged a traceback:{end}"


def _is_empty(found: object) -> bool:
    return not found
