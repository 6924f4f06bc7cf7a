"""Drives that are slow, hang or sleep, under a server process. Each is an ext4 filesystem that the test freezes."""

from __future__ import annotations

import json
import os
import signal
import threading
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from objstore.storage.posix_drive import is_served
from tests.e2e.test_drive_faults import BUCKET, check_all, client_of, serving, told
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.layouts import QUICK
from tests.kit.machines.tuning import BUSY_MACHINE, with_timeouts
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system


def write(server, prefix):
    client, bodies = client_of(server), {f"{prefix}{n}": os.urandom(600_000) for n in range(4)}
    for key, body in bodies.items():
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
    return bodies


def status(server):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    return json.loads(run_program(["status", "--json", "--url", server.endpoint_url], keys).stdout)


def total(server, name):
    lines = server.get("/_/metrics")[1].decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{"))


@contextmanager
def slowed(drives, number):
    """Let a drive work only for a moment every second."""
    ended = threading.Event()

    def stutter():
        while not ended.is_set():
            drives.freeze(number)
            ended.wait(1.0)
            drives.thaw(number)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(stutter)
        try:
            yield
        finally:
            ended.set()
            running.result()


def test_slow_drive_is_named_stays_online_and_recovers(three_drives):
    tuned = QUICK | BUSY_MACHINE | with_timeouts(latency_round_s=0.1)
    with serving(three_drives, tuned, OBJSTORE_WORKERS="2") as server:
        bodies = write(server, "before")
        with slowed(three_drives, 1):
            wait_until(lambda: total(server, "objstore_drive_slow") == 1, lambda: told(server))
            report = status(server)
            assert str(three_drives.directories[1]) in report["problems"]["slow-drive"]
            assert [bool(one["slowness"]) for one in report["drives"]] == [False, True, False]
            assert all(one["is_up"] for one in report["drives"])
            bodies |= write(server, "during")
            check_all(server, bodies)
        wait_until(lambda: not total(server, "objstore_drive_slow"), lambda: told(server))
        check_all(server, bodies)


def test_server_starts_and_shuts_down_around_a_hung_drive(three_drives):
    hung, *others = three_drives.directories
    with serving(three_drives, QUICK | BUSY_MACHINE | with_timeouts(survey_s=5.0)) as server:
        bodies = write(server, "before")
        server.stop()
        three_drives.freeze(0)
        server.start()
        assert f"{hung}: drive hangs" in server.log_path.read_text()
        bodies |= write(server, "during")
        check_all(server, bodies)
        three_drives.thaw(0)
        wait_until(lambda: "drive_returned" in told(server), lambda: told(server))

        three_drives.freeze(0)
        os.kill(server.pid, signal.SIGTERM)
        wait_until(lambda: not any(map(is_served, others)), lambda: told(server))
        three_drives.thaw(0)
        server.kill()
        server.start()
        check_all(server, bodies)


def test_check_and_backup_treat_a_hung_drive_as_failed(three_drives, tmp_path):
    directories = three_drives.directories
    with serving(three_drives, QUICK | BUSY_MACHINE) as server, ThreadPoolExecutor(2) as pool:
        write(server, "before")
        three_drives.freeze(0)
        commands = ["check", *directories], ["backup", *directories, "--to", tmp_path / "backups"]
        try:
            results = [*pool.map(lambda words: run_program(words, {}), commands)]
        finally:
            three_drives.thaw(0)
    for done in results:
        assert done.returncode == 1, done.stdout + done.stderr
        assert "drive hangs" in done.stdout + done.stderr
    assert [*tmp_path.glob("backups/2*")]


def test_two_idle_drives_that_hang_go_offline_and_return(drives):
    with serving(
        drives, QUICK | BUSY_MACHINE | with_timeouts(hung_s=8.0, drive_probe_s=0.5)
    ) as server:
        bodies = write(server, "before")
        drives.freeze(1)
        drives.freeze(4)
        wait_until(lambda: total(server, "objstore_store_drive_up") == 4, lambda: told(server))
        check_all(server, bodies)
        drives.thaw_all()
        wait_until(lambda: total(server, "objstore_store_drive_up") == 6, lambda: told(server))


def test_idle_drives_are_probed_without_writes(three_drives):
    device = three_drives.directories[0].stat().st_dev
    file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    read_when = {}

    def has_only_read():
        read_mib, written_mib = (int(file.read_text().split()[at]) // 2048 for at in (2, 6))
        return read_mib - read_when.setdefault(written_mib, read_mib) >= 4

    with serving(three_drives, QUICK | BUSY_MACHINE | with_timeouts(latency_round_s=0.03)):
        wait_until(has_only_read, lambda: str(read_when))


def test_idle_drives_sleep_and_may_take_time_to_wake(three_drives):
    """Without the setting, each drive would be probed and swept several times in the quiet period."""
    tuned = QUICK | with_timeouts(awake_s=1.0, drive_probe_s=0.5, latency_round_s=0.1)
    settings = {"OBJSTORE_DRIVE_SLEEP": "true", "OBJSTORE_SWEEP_INTERVAL_S": "4"}
    devices = [directory.stat().st_dev for directory in three_drives.directories]
    files = [Path(f"/sys/dev/block/{os.major(one)}:{os.minor(one)}/stat") for one in devices]
    sectors = deque(maxlen=10)

    def is_quiet():
        server.get("/_/metrics")
        sectors.append(tuple(file.read_text().split()[at] for file in files for at in (2, 6)))
        return len(sectors) == sectors.maxlen and len(set(sectors)) == 1

    with serving(three_drives, tuned, **settings) as server:
        bodies = write(server, "before")
        wait_until(is_quiet, lambda: str(sectors), every_s=0.5)
        three_drives.freeze(0)
        spin_up = threading.Timer(4.0, three_drives.thaw_all)
        spin_up.start()
        bodies |= write(server, "after")
        spin_up.join()
        check_all(server, bodies)
        assert "drive_hangs" not in told(server)
        assert "replica_store_stalled" not in told(server)
