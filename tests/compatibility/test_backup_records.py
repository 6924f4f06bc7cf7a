"""The records of the last backups between this code and release 0.5.0, which knows only the time of a complete one."""

from __future__ import annotations

import asyncio

import pytest

from objstore.backup.creating.remote_cluster import RemoteCluster
from objstore.config.cluster_secret import read_secret_file
from objstore.drive_management.last_backup import write_last_backup
from objstore.model.reports.backup_result import BackupResult
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system


@pytest.fixture
def release(tmp_path):
    require("release")
    return extract_release(tmp_path / "release", "776c96fe")


def status(store, node=0):
    return store.admin(node, "health?is_brief=true")["backup"]


def test_a_standalone_store_keeps_its_record_through_a_rollback(tmp_path, release):
    with MixedCluster(tmp_path / "store", nodes=1) as store:
        store.start_all(release)
        directories, now = store.directories(0), SystemClock().now()
        write_last_backup(directories, BackupResult(outcome="complete", finished=now - 2))
        write_last_backup(directories, BackupResult(outcome="failed", finished=now - 1))
        assert status(store)["finished"] == now - 2
        done = store.run(release, "backup", *map(str, directories), f"--to={tmp_path / 'to'}")
        assert done.returncode == 0, done.stderr
        store.restart(0, CURRENT)
        found = status(store)
        assert found["finished"] > now
        assert (found["last_complete"], found["last_failure"]) == (None, None)


def test_a_cluster_records_backups_during_its_upgrade(tmp_path, release):
    def record(outcome, **fields):
        addresses = [*map(store.peer_address, store.nodes)]
        source = RemoteCluster(addresses, read_secret_file(store.secret))
        asyncio.run(source.record_backup(BackupResult(outcome=outcome, **fields)))

    with MixedCluster(tmp_path / "store") as store:
        store.start_all(release)
        with pytest.raises(StartupError, match="older version"):
            record("failed")
        assert status(store)["finished"] is None
        record("complete")
        first = wait_until(lambda: status(store)["finished"])

        store.restart(2, CURRENT)
        record("incomplete", problems=("a cause",))
        found = wait_until(lambda: status(store, 2), accept=lambda one: one["last_failure"])
        assert found["last_failure"]["problems"] == ["a cause"]
        assert (found["finished"], found["last_complete"]) == (first, None)
        assert status(store)["finished"] == first

        record("complete", excluded_buckets=("cache",))
        found = wait_until(lambda: status(store, 2), accept=lambda one: one["last_complete"])
        assert found["last_complete"]["excluded_buckets"] == ["cache"]
        assert (found["finished"] > first, found["last_failure"]) == (True, None)
        wait_until(lambda: status(store)["finished"] == found["finished"])
        shown = store.admin(2, "backups")
        assert (shown["peer_address"], shown["cluster_secret_file"], shown["directories"]) == (
            store.peer_address(2),
            str(store.secret),
            [],
        )
