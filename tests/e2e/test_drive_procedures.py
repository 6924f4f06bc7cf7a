"""The procedures of docs/failed-drives.md for a failed data drive and a failed SSD, on real ext4 filesystems."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from tests.kit import manual
from tests.kit.machines.isolation import run_isolated
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

NAMES = ("a", "b", "c", "d", "ssd")
SIZE_MIB = 4096
"""The page shows sizes in GiB. The images are sparse."""


class Operator:
    """Follows the page, whose `/mnt` stands for `mounts`."""

    def __init__(self, store: SsdStore, drives: LoopDrives, mounts: Path) -> None:
        self._store, self._drives, self._mounts = store, drives, mounts

    def break_drive(self, name: str) -> None:
        """Fail a drive, and write objects that it misses."""
        self._drives.fail(NAMES.index(name))
        wait_until(lambda: not self._store.drive(self._mounts / name)["is_up"], every_s=0.2)
        self._store.write(f"without-{name}")
        wait_until(
            lambda: self._run(["status"]),
            accept=lambda done: "Reads and writes work" in done[1],
            every_s=0.3,
        )

    def follow(self, heading: str) -> None:
        blocks = manual.blocks(manual.sections("failed-drives.md")[heading], "console")
        assert blocks, heading
        for step in (step for block in blocks for step in manual.steps(block)):
            match shlex.split(step.command, comments=True):
                case ["sudo", "umount", "-l", path]:
                    self._drives.unmount(NAMES.index(Path(path).name))
                case ["sudo", "mount", "/dev/sdX", path]:
                    self._drives.mount_new(NAMES.index(Path(path).name))
                case ["sudo", "mkfs.ext4", *_, "/dev/sdX"] | ["sudo", "chown", "objstore:", _]:
                    pass  # `mount_new` creates the filesystem, and the server runs as root.
                case ["objstore-node", *words]:
                    self._verify(step, words)
                case _:
                    pytest.fail(f"this test cannot run `{step.command}`")

    def _verify(self, step: manual.Step, words: list[str]) -> None:
        """Any number matches any other in the output, so the exit code must show the result too."""
        expected_code = int("Health: degraded" in step.output)

        def is_as_shown(done: tuple[int, str]) -> bool:
            code, printed = done
            is_unfinished = not expected_code and (
                "OFFLINE" in printed or "Job catalog-rebalance" in printed
            )
            return code == expected_code and not (is_unfinished or step.missing_from(printed))

        done = self._run(words)
        if "# repeat" in step.command and not is_as_shown(done):
            done = wait_until(
                lambda: self._run(words), step.command, accept=is_as_shown, every_s=0.3
            )
        step.verify(done[1])
        assert is_as_shown(done), done

    def _run(self, words: list[str]) -> tuple[int, str]:
        words = [word.replace("/mnt", str(self._mounts)) for word in words]
        if words[0] != "check":
            words += ["--data", str(self._mounts / "a"), "--url", self._store.url(0)]
        done = self._store.run(CURRENT, *words)
        return done.returncode, (done.stdout + done.stderr).replace(str(self._mounts), "/mnt")


def replace_both_drives(folder: Path) -> None:
    mounts = folder / "mnt"
    drives = LoopDrives(folder, count=len(NAMES), size_mib=SIZE_MIB)
    drives.directories = [mounts / name for name in NAMES]
    with drives, SsdStore(folder) as store:
        store.changed[0], store.ssds[0] = drives.directories[:4], drives.directories[4:]
        store.options = ()  # The page describes the default delays.
        store.begin()
        store.wait_until_led_by(mounts / "ssd")
        operator = Operator(store, drives, mounts)

        operator.break_drive("b")
        operator.follow("Find the failed drive")
        operator.follow("Replace a failed data drive")
        store.verify()

        operator.break_drive("ssd")
        operator.follow("Replace a failed SSD")
        store.wait_until_led_by(mounts / "ssd")
        store.verify()


def test_a_failed_data_drive_and_a_failed_ssd_are_replaced_as_the_page_says():
    require("drives")
    run_isolated(replace_both_drives)
