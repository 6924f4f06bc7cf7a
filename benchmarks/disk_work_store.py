"""The server of `disk_work_bench`: a standalone store on simulated hard disks, with less memory than its catalog."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from benchmarks.fill import Contents, FillError, fill
from benchmarks.hard_disk_device import Disk, Work, hard_disk, mounted, plain_filesystem
from benchmarks.memory_cap import MemoryCap, evict
from tests.kit.machines.mixed_cluster import MixedCluster, http_get, node_environment
from tests.kit.waiting import wait_until

BUCKET = "large"
_ENTRY = "from objstore.cli.entry import main; main()"
JOB_TIMEOUT_S = 3 * 3600


class DiskStore(MixedCluster):
    """Runs the `objstore` package in `code`. An SSD is a filesystem on a loop device without a model."""

    def __init__(
        self, folder: Path, code: Path, *, disks: int, ssds: int, memory_bytes: int
    ) -> None:
        super().__init__(folder, nodes=1, drives=disks)
        self.disks: dict[Path, Disk] = {}
        self.ssds = [folder / f"ssd-{number}" for number in range(ssds)]
        self._package = code
        self._cap = MemoryCap(memory_bytes, folder)
        self._devices = {directory: ExitStack() for directory in (*self.directories(0), *self.ssds)}
        self._mounts = ExitStack()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self._mounts.close()
        for device in self._devices.values():
            device.close()
        self._cap.close()

    def _prefix(self, _node: int) -> Sequence[str]:
        return self._cap.prefix

    def _can_fork(self, _code: Path) -> bool:
        return False

    def create(self, contents: Contents) -> None:
        """Create the drives and the store, and fill it."""
        for directory in self.directories(0):
            self.insert_new_disk(directory)
        for directory in self.ssds:
            self._devices[directory].enter_context(plain_filesystem(directory))
        for pause_s in (2, 5, 20):  # All replicas must have applied the creation of the bucket.
            self.start_cold()
            self.wait_aligned()
            with suppress(self.client(0).exceptions.BucketAlreadyOwnedByYou):
                self.client(0).create_bucket(Bucket=BUCKET)
            time.sleep(pause_s)
            self.stop(0)
            with suppress(FillError):
                fill([*self.directories(0), *self.ssds], BUCKET, contents)
                return
        raise RuntimeError("the store cannot be filled")

    def insert_new_disk(self, directory: Path) -> None:
        """Stop the store, and put an empty disk in the place of the directory."""
        self._unmount()
        self._devices[directory].close()
        directory.mkdir(parents=True, exist_ok=True)
        image = directory.with_suffix(".img")
        self.disks[directory] = self._devices[directory].enter_context(hard_disk(image))
        self.set_waiting(waits=False)

    def _unmount(self) -> None:
        self.set_waiting(waits=False)
        self.stop(*self.processes)
        self._mounts.close()

    def back_up_cold(self, folder: str, *options: str) -> Work:
        """Back up the stopped store to a hard disk of its own, with an empty page cache and the server's memory."""
        target = self.folder / "backups"
        if target not in self.disks:
            self._devices[target] = ExitStack()
            self.insert_new_disk(target)
        self._mount_cold()
        before = self.work()
        words = ["backup", *self.directories(0), "--to", target / folder, *options]
        subprocess.run(
            [*self._cap.prefix, sys.executable, "-c", _ENTRY, *words],
            env=node_environment(self._package),
            stdout=subprocess.DEVNULL,
            check=True,
        )
        return self.work_since(before)

    def _mount_cold(self) -> None:
        self._unmount()
        for directory, disk in self.disks.items():
            self._mounts.enter_context(mounted(disk.device, directory, "ext4"))

    def start_cold(self, *options: str) -> None:
        """Restart the server with an empty page cache. Its disks do not wait."""
        self._mount_cold()
        words = ["--workers", "1", "--scrub-interval-s", "0", *options]
        for directory in self.ssds:
            words += ["--catalog-dir", str(directory)]
            for file in directory.glob("catalog.sqlite*"):
                evict(file)
        self.log_path(0).write_text("")
        self.start_all(self._package, words)

    def set_waiting(self, *, waits: bool) -> None:
        for disk in self.disks.values():
            disk.waits = waits

    def work(self) -> dict[Disk, Work]:
        return {disk: disk.work() for disk in self.disks.values()}

    def work_since(self, before: dict[Disk, Work]) -> Work:
        """Return the requests of all hard disks, and the time of the busiest one."""
        each = [work.since(before.get(disk, Work())) for disk, work in self.work().items()]
        return Work(*map(sum, zip(*each, strict=True)))._replace(
            busy_s=max(one.busy_s for one in each)
        )

    def command(self, *words: str) -> None:
        done = self.run(self._package, *words, "--url", self.url(0))
        if done.returncode:
            raise RuntimeError(f"{' '.join(words)} failed: {done.stdout}{done.stderr}")

    def wait_logged(self, event: str, every_s: float = 0.2) -> None:
        wait_until(lambda: event in self.log(0), self.log_tails, JOB_TIMEOUT_S, every_s=every_s)

    def wait_aligned(self) -> None:
        """Wait until all catalog replicas are on their drives."""

        def is_moving() -> bool:
            lines = http_get(f"{self.url(0)}/_/metrics").decode().splitlines()
            name = "objstore_metadata_partitions_to_align "
            return any(float(line.split()[1]) for line in lines if line.startswith(name))

        wait_until(lambda: not is_moving(), self.log_tails, JOB_TIMEOUT_S, every_s=1)
