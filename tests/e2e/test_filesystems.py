"""The life cycle of a store on the filesystems that docs/support.md lists."""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.model.limits import KIB, MIB
from objstore.sqlite.ballast import BallastFile
from objstore.sqlite.wal_index import index_of
from tests.kit.machines.filesystems import mounted
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.needs import MOUNTING
from tests.tiers import extended

pytestmark = pytest.mark.system

BODY = os.urandom(4 * MIB)
KEPT = {"small": BODY[:KIB], "large": BODY[:MIB]}
NOTICES = {
    "btrfs": "/dev/shm",
    "btrfs-quota": "/dev/shm",
    "mergerfs": "/dev/shm",
    "exfat": "no hard links",
}
CONTAINER = (
    *MOUNTING,
    "sh",
    "-ec",
    """
cd "$0"; mount -t tmpfs -o size=64m tmpfs /dev/shm
mkdir -p "$0"; mount --no-canonicalize --rbind . "$0"; cd /; TMPDIR="$0" exec "$@"
""",
)
"""Runs a command with its own /dev/shm. The first argument is a directory that stays visible."""
HOLD = """
import pathlib, sys
from objstore.sqlite.opening import open_reader
reader = open_reader(pathlib.Path(sys.argv[1]), cache_kib=64)
print(version := reader.pragma("data_version"), flush=True)
sys.stdin.read()
print(reader.pragma("data_version") != version, reader.pragma("integrity_check"))
"""


def succeeds(call, **arguments):
    try:
        call(Bucket="files", **arguments)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] not in {503, 507}:
            raise
        return False
    return True


def fill(server, s3):
    """Upload until that fails and the server reports it. Return the number of objects."""
    count = 0

    def is_reported():
        nonlocal count
        while succeeds(s3.put_object, Key=str(count), Body=BODY):
            count += 1
        return b"out of space" in server.get("/_/health/ready")[1]

    wait_until(is_reported, server.log_tail, every_s=1)
    return count


def run(*words):
    done = run_program(words, {})
    assert done.returncode == 0, done.stdout + done.stderr


def assert_intact(server):
    s3 = server.client()
    for key, body in (KEPT | {"copy": KEPT["large"]}).items():
        assert s3.get_object(Bucket="files", Key=key)["Body"].read() == body


@pytest.mark.parametrize(
    ("kind", "drives", "workers"),
    [
        *((kind, 1, 1) for kind in ("ext4", "xfs", "btrfs", "btrfs-quota", "overlayfs", "exfat")),
        ("mergerfs", 1, 2),
        *(extended(kind, 4, 4) for kind in ("btrfs-quota", "mergerfs", "exfat")),
    ],
)
def test_life_cycle(tmp_path, kind, drives, workers):
    with (
        mounted(kind, tmp_path / "a", 96 * drives) as top,
        mounted(kind, tmp_path / "b", 96 * drives) as spare,
    ):
        dirs = [top] if drives == 1 else [top / f"d{number}" for number in range(drives)]
        options = ["--workers", str(workers)]
        with WarmServer(dirs, buckets="files", arguments=options, tuned=BUSY_MACHINE) as server:
            banner = " ".join(server.log_path.read_text().split())
            assert NOTICES[kind] in banner if kind in NOTICES else "Filesystem" not in banner
            s3 = server.client(config=Config(retries={"total_max_attempts": 1}))
            for key, body in KEPT.items():
                s3.put_object(Bucket="files", Key=key, Body=body)
            s3.copy_object(Bucket="files", Key="copy", CopySource="files/large")

            count = fill(server, s3)
            assert count > 4
            server.kill()
            assert_intact(server.start())
            for key in map(str, range(count)):
                wait_until(lambda key=key: succeeds(s3.delete_object, Key=key), server.log_tail)
            wait_until(
                lambda: succeeds(s3.put_object, Key="again", Body=BODY),
                server.log_tail,
                every_s=1,
            )

            server.kill()
            run("check", *dirs)
            assert_intact(server.start())
            run("backup", *dirs, "--to", backups := spare / "backups")
        restored = [spare.with_name(f"restored{number}") for number in range(drives)]
        run("restore", *backups.glob("2*"), *(f"--to={path}" for path in restored))
        with WarmServer(restored, tuned=BUSY_MACHINE) as server:
            assert_intact(server)


def test_ballast_yields_space_at_a_full_btrfs_quota(tmp_path):
    def append(name, size_bytes):
        with suppress(OSError), (top / name).open("ab") as file:
            file.write(BODY[:size_bytes])
            file.flush()
            os.fsync(file.fileno())
            return True
        return False

    with mounted("btrfs-quota", tmp_path / "a", 96) as top:
        (top / "db").touch()
        with closing(BallastFile(top / "db", 4 * MIB)) as ballast:
            for size_bytes in (4 * MIB, 128 * KIB, 4 * KIB):
                while append("filler", size_bytes):
                    pass
            assert ballast.release()
            wait_until(lambda: append("db", MIB), lambda: "no space was freed")
            (top / "filler").unlink()
            wait_until(
                lambda: ballast.allocate_if_due() or ballast.is_allocated, lambda: "no ballast"
            )


@pytest.mark.parametrize(
    ("kind", "drives"), [("btrfs", 1), extended("btrfs", 4), extended("mergerfs", 1)]
)
def test_commands_in_another_container(tmp_path, kind, drives):
    python = [*CONTAINER, tmp_path, sys.executable]
    with mounted(kind, tmp_path / "a", 400 * drives) as top, ThreadPoolExecutor(1) as thread:
        dirs = [top / f"d{number}" for number in range(drives)]
        with WarmServer(
            dirs, buckets="files", arguments=["--workers", "2"], tuned=BUSY_MACHINE
        ) as server:
            s3, count = server.client(), 0
            for words in (["check"], ["backup", "--to", tmp_path / "backups"]):
                saved = count
                command = thread.submit(
                    subprocess.check_call,
                    [*python, Path(sys.executable).with_name("objstore-node"), *words, *dirs],
                )
                while not command.done():
                    s3.put_object(Bucket="files", Key=str(count), Body=KEPT["small"])
                    count += 1
                command.result()

            # A server that restarts gets the index from the command.
            hold = [*python, "-c", HOLD, dirs[0] / "catalog.sqlite"]
            with subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
                assert reader.stdout.readline()
                server.kill()
                index_of(dirs[0] / "catalog.sqlite").unlink()
                server.start().client().put_object(Bucket="files", Key="late", Body=b"")
                assert reader.communicate()[0] == b"True ok\n"
    restored = [tmp_path / f"restored{number}" for number in range(drives)]
    run("restore", *tmp_path.glob("backups/2*"), *(f"--to={path}" for path in restored))
    with WarmServer(restored, tuned=BUSY_MACHINE) as server:
        pages = server.client().get_paginator("list_objects_v2").paginate(Bucket="files")
        keys = sorted(map(int, pages.search("Contents[].Key")))
        assert keys == list(range(max(saved, len(keys))))
