"""Backups of stores with catalog drives, and their restore with and without such drives."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.kit.machines.coded_cluster import BUCKET
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.s3_twin.arena import quick_directory

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]


@pytest.fixture
def folder():
    with quick_directory() as folder:
        yield folder


def run(store, *words):
    return store.run(CURRENT, *map(str, words))


def back_up(store, *sources):
    done = run(store, "backup", *sources, "--to", store.folder / "backups", "--json")
    assert done.returncode == 0, done.stderr
    return Path(json.loads(done.stdout)["folder"])


def restore(store, backup, *, drives, ssds):
    """Replace the store's directories with restored ones."""
    store.changed[0] = [store.folder / f"new-{number}" for number in range(drives)]
    store.ssds[0] = [store.folder / f"new-ssd-{number}" for number in range(ssds)]
    targets = [f"--to={path}" for path in store.changed[0]]
    return run(store, "restore", backup, *targets, *(f"--catalog-dir={p}" for p in store.ssds[0]))


@pytest.mark.parametrize(
    ("drives", "before", "after"),
    [(1, 1, 0), (1, 1, 1), (1, 0, 1), (2, 1, 0), (3, 3, 0), (3, 3, 1)],
)
def test_a_restore_takes_any_number_of_catalog_drives(folder, drives, before, after):
    with SsdStore(folder, drives=drives, ssds=[before]) as store:
        store.begin()
        backup = back_up(store, *store.directories(0), "--trial-restore", folder)
        store.stop(0)
        shutil.rmtree(folder / "node-0")
        done = restore(store, backup, drives=drives, ssds=after)
        assert done.returncode == 0, done.stderr
        assert done.stdout.count("--catalog-dir") == after
        assert not list(folder.glob("new-*/tmp/cat-*"))
        store.revive(0)
        assert store.command("job", "resume", "all").returncode == 0
        store.wait_until_healthy()
        assert len(store.admin(0, "cluster")["drives"]) == drives + after
        if after:
            store.wait_until_led_by(*store.ssds[0])
        store.write("after")
        store.verify()


def test_a_backup_without_the_current_catalog_fails(folder):
    """The data drive still has the rows from before the adoption, which must not pass for the catalog."""
    with SsdStore(folder, drives=1) as store:
        store.begin()
        (data,), ssd = store.directories(0), store.ssd()
        store.restart_with(0, ssd)
        store.wait_until_led_by(ssd)
        store.write("after")
        store.stop(0)
        moved = ssd.rename(folder / "moved")
        done = run(store, "backup", data, "--to", folder / "backups")
        assert done.returncode == 2
        assert f"{ssd}: this catalog drive was not listed or found" in done.stderr

        config = folder / "objstore.toml"
        config.write_text(f'dirs = ["{data}"]\ncatalog_dirs = ["{moved}"]\n')
        for sources in ([data, "--catalog-dir", moved], [moved, data], ["--config", config]):
            backup = back_up(store, *sources)
            assert (backup / "2" / "catalog").is_dir()

        shutil.rmtree(backup / "2" / "catalog")
        for drives in (1, 2):
            for directory in store.folder.glob("new-*"):
                shutil.rmtree(directory)
            done = restore(store, backup, drives=drives, ssds=1)
            assert (done.returncode, "the only current catalog" in done.stderr) == (2, True)


def test_a_backup_that_lacks_a_minority_of_the_replicas_is_restored_whole(folder):
    with SsdStore(folder, drives=3, ssds=[1]) as store:
        store.begin()
        store.stop(0)
        shutil.rmtree(store.ssd())
        done = run(store, "backup", *store.directories(0), "--to", folder / "backups", "--json")
        assert done.returncode == 1
        assert "the backup lacks its copies of the catalog" in done.stderr
        restore(store, json.loads(done.stdout)["folder"], drives=3, ssds=0)
        store.revive(0)
        assert len(store.admin(0, "cluster")["drives"]) == 3
        store.verify()


@pytest.mark.parametrize(("drives", "ssds", "new_ssds"), [(4, 2, 0), (4, 2, 2), (1, 2, 1)])
def test_the_replica_on_the_hard_disks_is_salvaged_after_most_are_lost(
    folder, drives, ssds, new_ssds
):
    """The store adopts the drives, so the hard disks also have the outdated rows of former replicas."""
    with SsdStore(folder, drives=drives) as store:
        store.begin()
        store.restart_with(0, *(store.ssd(0, number) for number in range(ssds)))
        store.wait_until_led_by(*store.ssds[0])
        store.wait_until_healthy()
        store.write("after")
        store.stop(0)
        for ssd in store.ssds[0]:
            shutil.rmtree(ssd)
        assert "backup --without-majority" in store.refusal()
        words = *store.directories(0), "--to", folder / "backups", "--without-majority", "--json"
        done = run(store, "backup", *words)
        assert done.returncode == 1
        assert "may lack the latest writes" in done.stderr
        done = restore(store, json.loads(done.stdout)["folder"], drives=drives, ssds=new_ssds)
        assert (done.returncode, "may lack writes" in done.stderr) == (1, True), done.stderr
        store.revive(0)
        assert store.command("job", "resume", "all").returncode == 0
        store.wait_until_healthy()
        store.write("restored")
        store.verify()


def test_former_replicas_are_not_salvaged(folder):
    with SsdStore(folder, drives=3) as store:
        store.begin()
        store.restart_with(0, *(store.ssd(0, number) for number in range(3)))
        store.wait_until_led_by(*store.ssds[0])
        store.wait_until_healthy()
        store.stop(0)
        for ssd in store.ssds[0]:
            shutil.rmtree(ssd)
        done = run(
            store, "backup", *store.directories(0), "--to", folder / "to", "--without-majority"
        )
        assert (done.returncode, "no current replica" in done.stderr) == (2, True), done.stderr


def test_a_store_that_lost_half_of_its_data_drives_is_salvaged(folder):
    with SsdStore(folder, drives=4) as store:
        store.begin()
        store.stop(0)
        done = run(
            store,
            "backup",
            *store.directories(0)[:2],
            "--to",
            folder / "to",
            "--without-majority",
            "--json",
        )
        assert done.returncode == 1
        saved = json.loads(done.stdout)
        assert restore(store, saved["folder"], drives=4, ssds=0).returncode == 1
        store.revive(0)
        store.bodies = {
            key: body
            for key, body in store.bodies.items()
            if not any(key in name for name in saved["unreadable"])
        }
        assert len(store.bodies) >= 3
        store.write("restored")
        store.verify()


def replace_with_blank(directory):
    shutil.rmtree(directory)
    (directory / "lost+found").mkdir(parents=True)


@pytest.mark.parametrize("role", ["data", "catalog"])
def test_a_blank_replacement_is_reported_as_empty(folder, role):
    with SsdStore(folder, drives=4, ssds=[1]) as store:
        store.begin()
        store.stop(0)
        data = store.directories(0)
        blank = store.ssd() if role == "catalog" else data[-1]
        replace_with_blank(blank)
        checked = run(store, "check", *data)
        assert f"{blank}: no data found: the directory is empty" in checked.stdout
        saved = run(store, "backup", *data, "--to", folder / "backups")
        assert f"{blank} belongs to the store and cannot be read (it is empty" in saved.stderr
        for done in (checked, saved):
            assert done.returncode == 1
            assert "To replace a lost drive, start the server" in done.stdout + done.stderr


@pytest.mark.parametrize(
    ("drives", "ssds", "step"),
    [(1, 1, "restore an earlier backup"), (4, 2, "--without-majority")],
)
def test_blank_drives_are_not_offered_in_place_of_most_replicas(folder, drives, ssds, step):
    with SsdStore(folder, drives=drives, ssds=[ssds]) as store:
        store.begin()
        store.stop(0)
        for ssd in store.ssds[0]:
            replace_with_blank(ssd)
        checked = run(store, "check", *store.directories(0))
        assert (checked.returncode, step in checked.stdout) == (1, True), checked.stdout
        assert "start the server" not in checked.stdout
        saved = run(store, "backup", *store.directories(0), "--to", folder / "backups")
        assert (saved.returncode, step in saved.stderr) == (2, True), saved.stderr
        assert f"{store.ssd()}: it is empty" in saved.stderr


def test_a_blank_replacement_at_a_new_path_does_not_stop_admin_commands(folder):
    with SsdStore(folder, drives=4, ssds=[1]) as store:
        store.begin()
        store.stop(0)
        shutil.rmtree(store.ssd())
        (blank := folder / "blank").mkdir()
        config = folder / "objstore.toml"
        data = json.dumps(list(map(str, store.directories(0))))
        address = store.url(0).removeprefix("http://")
        config.write_text(f'dirs = {data}\ncatalog_dirs = ["{blank}"]\naddress = "{address}"\n')
        done = run(store, "bucket", "list", "--config", config)
        assert (done.returncode, BUCKET in done.stdout) == (0, True), done.stderr
        assert not any(blank.iterdir())
