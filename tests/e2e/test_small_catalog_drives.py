"""Catalog drives of a store with one or two data directories."""

from __future__ import annotations

import os
import shutil
from contextlib import contextmanager

import pytest
from botocore.exceptions import ClientError

from objstore.model.limits import MIB
from objstore.storage.free_space_reserve import usage_of
from tests.kit.machines.coded_cluster import BUCKET
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import CURRENT, extract_release
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.machines.tuning import with_timeouts
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]
NO_CATALOG = "the store's current catalog is not available"
BOTH = "The store depends on both"


@contextmanager
def small_store(*, drives=1, ssds=1, tuned=SMALL):
    with (
        quick_directory() as folder,
        SsdStore(folder, drives=drives, ssds=[ssds], tuned=tuned) as store,
    ):
        yield store


def contents(directory):
    """SQLite rebuilds the WAL index even to read."""
    files = (path for path in directory.rglob("*") if not path.name.endswith("-shm"))
    return {path: path.read_bytes() for path in files if path.is_file()}


def give_up(store, ssd):
    done = store.command("drive", "retire", ssd, "--yes")
    assert done.returncode == 0, done.stderr + store.log_tails()
    store.wait_for(ssd, "can be pulled")
    return done.stdout


def check(store):
    done = store.run(CURRENT, "check", *map(str, store.directories(0)))
    assert done.returncode == 0, done.stdout + done.stderr


def upload_status(store, size):
    try:
        store.client(0).put_object(Bucket=BUCKET, Key="probe", Body=bytes(size))
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    return 200


def test_one_directory_adopts_a_drive_and_gives_it_up_while_workers_serve():
    with small_store(ssds=0) as store:
        store.options = ("--workers", "2")
        store.begin()
        (data,), ssd = store.directories(0), store.ssd()
        store.restart_with(0, ssd)
        with store.under_load() as goes_on:
            store.wait_until_led_by(ssd)
            goes_on()
        assert f"{BOTH} {data} and {ssd}" in store.banner()
        assert f"{BOTH} {data} and {ssd}" in store.wait_until_healthy()
        check(store)
        store.kill(0)
        store.revive(0)
        with store.under_load() as goes_on:
            give_up(store, ssd)
            goes_on()
        store.kill(0)
        shutil.rmtree(ssd)
        store.ssds.clear()
        store.revive(0)
        assert BOTH not in store.wait_until_healthy() + store.banner()
        store.verify()


def test_a_kill_at_the_start_of_each_move_loses_nothing():
    with small_store(ssds=0) as store:
        store.begin()
        ssd = store.ssd()
        store.restart_with(0, ssd)
        for step in ("adopted", "retired"):
            store.put([f"{step}/during"], 100)
            store.kill(0)
            store.revive(0)
            store.write(step)
            if step == "adopted":
                store.wait_until_led_by(ssd)
                assert store.command("drive", "retire", ssd, "--yes").returncode == 0
        store.wait_for(ssd, "can be pulled")
        store.restart_with(0)
        store.verify()


def test_slips_are_refused_and_change_nothing():
    with small_store() as store, small_store() as other:
        other.begin()
        other.stop(0)
        store.begin()
        (data,), ssd = store.directories(0), store.ssd()
        real, earlier_run, this_run = (store.folder / name for name in ("real", "run", "live"))
        store.stop(0)
        shutil.copytree(ssd, earlier_run)
        store.revive(0)
        shutil.copytree(ssd, this_run, ignore=shutil.ignore_patterns("*-socket-*", "tmp"))
        store.write("after")
        store.stop(0)
        before = contents(data)

        store.ssds[0] = []
        assert f"{ssd}: this catalog drive is not listed" in store.refusal()
        store.ssds[0] = [store.ssd(number=1)]
        assert NO_CATALOG in store.refusal()
        store.ssds[0], store.changed[0] = [], [data, ssd]
        assert "holds a catalog drive, but is listed as a data directory" in store.refusal()
        store.ssds[0], store.changed[0] = [ssd], [data]

        shutil.copytree(ssd, real)
        for source, cause in (
            (earlier_run, f"{ssd}: an outdated copy"),
            (this_run, f"{ssd}: an outdated copy"),
            (other.ssd(), "belong to different stores"),
        ):
            # The files are overwritten in place, so that their inodes do not reveal the copy.
            shutil.copytree(source, ssd, dirs_exist_ok=True)
            assert cause in store.refusal()
        shutil.copytree(real, ssd, dirs_exist_ok=True)
        (ssd / "catalog.sqlite").write_bytes(b"damaged" * 1000)
        assert f"{ssd}: its catalog is damaged or incomplete" in store.refusal()
        for path in ssd.iterdir():
            (shutil.rmtree if path.is_dir() else type(path).unlink)(path)
        assert NO_CATALOG in store.refusal()
        assert not contents(ssd)
        ssd.rmdir()
        assert "is it mounted? Next step" in store.refusal()

        assert contents(data) == before
        real.rename(ssd)
        store.revive(0)
        store.verify()


def test_release_0_5_refuses_the_store_before_and_after_it_gives_up_the_drive():
    require("release")
    with small_store() as store:
        release = extract_release(store.folder / "release", "776c96fe")
        store.begin()
        (data,), ssd = store.directories(0), store.ssd()
        for is_retired in (False, True):
            if is_retired:
                give_up(store, ssd)
            store.stop(0)
            before, store.ssds[0] = contents(data), []
            store.refusal(code=release)
            assert contents(data) == before
            store.ssds[0] = [ssd]
            store.revive(0)
        store.verify()


def test_two_directories_survive_the_loss_of_their_drive_and_return_to_one_catalog():
    with small_store(drives=2, ssds=0) as store:
        store.begin()
        (first, second), ssd = store.directories(0), store.ssd()
        store.restart_with(0, ssd)
        store.wait_until_led_by(ssd)
        assert BOTH not in store.wait_until_healthy()
        with store.under_load() as goes_on:
            ssd.rename(store.folder / "pulled")
            wait_until(lambda: not store.drive(ssd)["is_up"], store.log_tails)
            goes_on()
            store.wait_for(ssd, "cannot be rebuilt elsewhere")
            assert f"falls from 3 copies to one, in {first}" in give_up(store, ssd)
            goes_on()
        store.restart_with(0)
        assert f"stored only in {first}" in store.banner()
        store.wait_until_healthy()
        store.stop(0)
        shutil.rmtree(second)
        store.revive(0)
        store.verify()


def test_a_drive_is_replaced_and_the_store_grows_to_three_directories():
    with small_store() as store:
        store.begin()
        old, new = store.ssd(), store.ssd(number=1)
        store.restart_with(0, old, new)
        give_up(store, old)
        store.restart_with(0, new)
        store.wait_until_led_by(new)
        assert BOTH in store.banner()
        store.changed[0] = [*store.directories(0), store.folder / "b", store.folder / "c"]
        store.restart_with(0, new)
        store.wait_until_healthy()
        wait_until(lambda: store.admin(0, "tolerance")["writes"]["drives"]["count"] == 1)
        store.stop(0)
        shutil.rmtree(new)
        store.ssds.clear()
        store.revive(0)
        store.verify()


@pytest.mark.usefixtures("own_cluster")
def test_the_store_becomes_the_first_node_of_a_cluster():
    with quick_directory() as folder, SsdStore(folder, nodes=3, drives=1, ssds=[1]) as store:
        with SsdStore(folder, drives=1, ssds=[1]) as alone:
            alone.begin()
            alone.stop(0)
        store.bodies = alone.bodies
        store.start_all()
        store.operate("wait")
        store.kill(0)
        store.verify()


def test_full_drives_reject_uploads_and_a_pulled_drive_returns():
    require("drives")
    with small_store() as store, LoopDrives(store.folder / "loops", count=2) as drives:
        data, ssd = drives.directories
        store.changed[0], store.ssds[0] = [data], [ssd]
        store.begin()
        for number, size in ((1, 100), (0, 100_000)):
            drives.fill(number)
            wait_until(lambda: upload_status(store, size) == 507, store.log_tails)  # noqa: B023 - called at once
            store.s3.delete_object(Bucket=BUCKET, Key=store.bodies.popitem()[0])
            store.stop(0)
            store.revive(0)
            store.verify()
            drives.make_room(number)
            wait_until(lambda: upload_status(store, size) == 200, store.log_tails)  # noqa: B023 - likewise

        drives.save(1)
        drives.unmount(1)
        drives.mount_new(1)
        wait_until(lambda: not store.drive(ssd)["is_up"], store.log_tails)
        assert upload_status(store, 100) == 503
        assert "restore the store from a backup" in store.drive(ssd)["next_step"]
        assert not contents(ssd)
        drives.unmount(1)
        drives.mount_saved(1)
        wait_until(lambda: upload_status(store, 100) == 200, store.log_tails)
        store.verify()


def test_a_drive_that_is_too_small_keeps_its_margin_and_can_be_retired():
    require("drives")
    with (
        small_store(ssds=0, tuned=SMALL | with_timeouts(copy_stall_s=1.0)) as store,
        LoopDrives(store.folder / "loops", count=1, size_mib=640) as drives,
    ):
        store.begin()
        store.put([f"inline/{number}" for number in range(600)], 120_000)
        ssd = drives.directories[0] / "catalog"
        ssd.mkdir()
        usage = usage_of(ssd, None)
        with (ssd.parent / "other-data").open("wb") as other:
            os.posix_fallocate(
                other.fileno(), 0, usage.free_bytes - 2 * usage.reserve_bytes - 48 * MIB
            )
        store.restart_with(0, ssd)
        wait_until(
            lambda: "too little space for more replicas" in store.command("status").stdout,
            store.log_tails,
            every_s=0.5,
        )
        store.write("meanwhile")
        store.restart_with(0, ssd)
        give_up(store, ssd)
        store.restart_with(0)
        store.wait_until_healthy()
        store.verify()


def test_a_link_to_the_catalog_file_alone_is_refused():
    with small_store(drives=3, ssds=0) as store:
        store.begin()
        store.stop(0)
        link, target = store.directories(0)[0] / "catalog.sqlite", store.folder / "catalog.sqlite"
        link.symlink_to(link.rename(target))
        assert f"{link} is a symbolic link to {target}, but its -wal" in store.refusal()
        target.replace(link)
        store.revive(0)
        store.verify()
