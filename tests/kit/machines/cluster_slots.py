"""Admission of real clusters. Nodes that compete with too many others miss their leases, and then fail over without a fault.

A slot is a lock on a file. All test runs of a user share the slots, and the kernel frees the slot of a process that dies.
"""

from __future__ import annotations

import fcntl
import math
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from tests.kit.waiting import wait_until
from tests.needs import CORES

__all__ = ["Slots", "cluster_slot"]


class Slots:
    """A semaphore between processes. One process needs only one slot, so that a test with two clusters cannot wait for itself."""

    def __init__(self, directory: Path, count: int) -> None:
        self._directory, self._count = directory, count
        self._users = 0
        self._slot: IO[str] | None = None

    @contextmanager
    def held(self) -> Iterator[None]:
        slot = self._slot = self._slot or self._wait()
        assert slot is not None
        self._users += 1
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._slot = None
                with slot:
                    fcntl.flock(slot, fcntl.LOCK_UN)  # A forked child may have the file open too.

    def _wait(self) -> IO[str] | None:
        self._directory.mkdir(exist_ok=True)
        with (self._directory / "queue").open("a") as queue:
            # Without the queue, a process would take its slot again before a waiting one sees that it is free.
            fcntl.flock(queue, fcntl.LOCK_EX)
            return wait_until(self._take_free_slot, timeout_s=math.inf)

    def _take_free_slot(self) -> IO[str] | None:
        for number in range(self._count):
            slot = (self._directory / str(number)).open("a")
            with suppress(BlockingIOError):
                fcntl.flock(slot, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return slot
            slot.close()
        return None


_CLUSTERS: Final = Slots(
    Path(f"/tmp/objstore-test-clusters-{os.getuid()}"),  # not TMPDIR, which differs between tiers
    int(os.environ.get("TEST_CLUSTERS") or CORES),
)


@contextmanager
def cluster_slot() -> Iterator[None]:
    """Wait until fewer clusters run than the machine has cores. Programs other than tests, such as benchmarks, do not wait."""
    if "PYTEST_CURRENT_TEST" in os.environ:
        with _CLUSTERS.held():
            yield
    else:
        yield
