"""Catalog drives of a standalone server with a replicated catalog: their life, their failures and an operator's slips."""

from __future__ import annotations

import json
import shutil

import pytest

from objstore.cluster.control.keys import MEMBERS_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.integrity.store_reader import read_layout
from objstore.metadata.replicas.inspection.comparison import read_replicas
from tests.kit.machines.coded_cluster import BUCKET
from tests.kit.machines.files import wipe
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.layouts import PARTITIONS, SMALL
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, extract_release, node_environment
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]
REBUILT = "Its catalog replicas were rebuilt on the other drives."


@pytest.fixture
def folder():
    with quick_directory() as folder:
        yield folder


def replicas_in(*directories):
    return [len(read_replicas(one / "catalog.sqlite")) for one in directories]


def control_voters(*directories):
    reader = ControlReader(read_layout(directories).control_file)
    try:
        return json.loads(reader.get(MEMBERS_KEY).value)
    finally:
        reader.close()


def limits(store, guarantee):
    found = store.admin(0, "tolerance")[guarantee]
    return [found[kind]["count"] for kind in ("drives", "data_drives", "catalog_drives")]


def test_a_store_adopts_one_drive_and_gives_it_up_while_it_serves(folder):
    with SsdStore(folder) as store:
        store.begin()
        ssd, before = store.ssd(), store.admin(0, "cluster")
        size_bytes = store.admin(0, "capacity")["size_bytes"]
        store.restart_with(0, ssd)
        with store.under_load() as goes_on:
            store.wait_until_led_by(ssd)
            goes_on()
        status = store.wait_until_healthy()
        assert "4 of 4 data drives and 1 of 1 catalog drive online" in status
        assert f"{ssd} (catalog drive)" in status
        assert f"Catalog dirs {ssd}" in store.banner()
        assert (
            "1 of 3 replicas on 1 catalog drive; requests and stored objects survive"
            in store.banner()
        )
        after, capacity = store.admin(0, "cluster"), store.admin(0, "capacity")
        assert [one["role"] for one in after["drives"]] == ["data"] * 4 + ["catalog"]
        assert (after["ring"], after["scheme"]) == (before["ring"], before["scheme"])
        assert capacity["size_bytes"] == capacity["catalog_size_bytes"] == size_bytes
        assert f'is_catalog{{drive="{store.drive(ssd)["slot"]}"}} 1.0' in store.metrics()
        assert limits(store, "writes") == [1, 1, 1]

        with store.under_load() as goes_on:
            retired = store.command("drive", "retire", ssd, "--yes")
            assert "The catalog replicas move off" in retired.stdout, retired
            store.wait_for(ssd, "can be pulled")
            goes_on()
        assert store.command("drive", "retire", ssd, "--undo").returncode == 0
        store.wait_until_led_by(ssd)
        assert store.command("drive", "retire", ssd, "--yes").returncode == 0
        store.wait_for(ssd, "can be pulled")
        store.restart_with(0)
        shutil.rmtree(ssd)
        assert "4 of 4 drives online" in store.wait_until_healthy()
        store.verify()
        store.stop(0)
        assert store.run(CURRENT, "check", *map(str, store.directories(0))).returncode == 0


def test_three_drives_hold_every_replica_and_commands_find_them(folder):
    with SsdStore(folder, ssds=[3]) as store:
        store.options = (*store.options, "--workers", "2")
        store.begin()
        data, ssds = store.directories(0), store.ssds[0]
        store.wait_until_led_by(*ssds)
        wait_until(store.leaders, store.log_tails, accept=lambda leaders: len(leaders) == 3)
        assert (
            "3 of 3 replicas on 3 catalog drives; requests survive the loss of 1 catalog drive,"
            in store.banner()
        )
        store.wait_until_healthy()
        assert limits(store, "reads") == [1, 2, 1]
        names = {store.drive(one)["drive_id"] for one in ssds}
        for path in data[:2]:
            path.rename(path.with_suffix(".away"))
        store.verify()
        store.stop(0)
        for path in data[:2]:
            path.with_suffix(".away").rename(path)
        assert replicas_in(*data, *ssds) == [0] * 4 + [PARTITIONS] * 3
        assert names < set(control_voters(*ssds))

        def offline(*words, directories=data):
            named = [f"--data={one}" for one in directories]
            return store.run(CURRENT, *words, *named)

        assert offline("user", "add", "offline").returncode == 0
        assert "offline" in offline("user", "list", directories=[*ssds, *data]).stdout
        checked = store.run(CURRENT, "check", *map(str, data))
        assert (checked.returncode, str(ssds[2]) in checked.stdout) == (0, True), checked

        # A copy of the data directories must not use the catalog drives of the original.
        copies = [shutil.copytree(one, folder / "copy" / one.name) for one in data]
        refused = offline("user", "add", "copied", directories=copies)
        assert f"{ssds[0]}: this catalog drive is not listed" in refused.stderr, refused
        checked = store.run(CURRENT, "check", *map(str, copies))
        absent = f"{ssds[0]}: belongs to the store but was not listed, or is not mounted"
        assert absent in checked.stdout
        assert checked.returncode == 1


@pytest.mark.parametrize("count", [1, 3])
def test_a_pulled_or_emptied_drive_is_healed_under_load(folder, count):
    with SsdStore(folder, ssds=[count]) as store:
        store.begin()
        ssd, ssds = store.ssd(), store.ssds[0]
        with store.under_load() as goes_on:
            ssd.rename(folder / "pulled")
            store.wait_for(ssd, REBUILT)
            goes_on()
            problem = store.admin(0, "cluster")["problems"]["directories"]
            assert problem.startswith(f"1 of {count} catalog drive")
            (folder / "pulled").rename(ssd)
            store.wait_until_healthy()
            store.wait_until_led_by(*ssds)
            goes_on()
            old = store.drive(ssd)["drive_id"]
            wipe(ssd)
            wait_until(lambda: store.drive(ssd)["drive_id"] != old, store.log_tails)
            store.wait_until_healthy()
            store.wait_until_led_by(*ssds)
            goes_on()
        assert "rebuild_started" not in store.log(0)
        store.kill(0)
        shutil.rmtree(ssd)
        ssds[0] = store.ssd(0, 9)
        store.revive(0)
        assert f"{count} of {count} catalog drive" in store.wait_until_healthy()
        store.wait_until_led_by(*ssds)
        store.verify()
        store.stop(0)
        assert replicas_in(*ssds) == [PARTITIONS] * count


def test_a_forgotten_or_unmounted_drive_is_named_and_leads_again(folder):
    with SsdStore(folder, ssds=[1]) as store:
        store.begin()
        ssd = store.ssd()
        store.restart_with(0)
        assert f"OFFLINE {ssd}: belongs to the store, but was not listed" in store.banner()
        assert "--catalog-dir" in store.drive(ssd)["next_step"]
        store.wait_for(ssd, REBUILT)
        store.write("forgotten")
        ssd.rename(folder / "unmounted")
        ssd.mkdir()
        store.restart_with(0, ssd)
        assert f"OFFLINE {ssd}: its drive is not there: is it mounted?" in store.banner()
        store.write("unmounted")
        assert not [*ssd.iterdir()]
        (folder / "unmounted").replace(ssd)
        store.wait_until_led_by(ssd)
        store.wait_until_healthy()
        store.verify()


def test_slips_are_refused_and_lose_nothing(folder):
    with SsdStore(folder / "other", drives=3, ssds=[1]) as other:
        other.begin()
    with SsdStore(folder, ssds=[3]) as store:
        store.begin()
        store.stop(0)
        data, ssds = store.directories(0), store.ssds[0]

        def refusal(directories, catalog):
            store.changed[0], store.ssds[0] = directories, catalog
            return store.refusal()

        assert "this catalog drive is not listed" in refusal(data, [])
        assert "holds a catalog drive, but is listed as a data" in refusal([*data, *ssds], [])
        assert "holds a data drive, but is listed as a catalog" in refusal(data[1:], [data[0]])
        assert "is also a data directory" in refusal(data, [*ssds, data[0]])
        (link := folder / "link").symlink_to(ssds[0])
        assert "are the same directory" in refusal(data, [*ssds, link])
        assert "a drive of a different store" in refusal(data, [*ssds, other.ssd()])
        mistyped = [folder / "typo" / one.name for one in data]
        assert "too few of the store's data drives" in refusal(mistyped, ssds)
        assert not [path for one in mistyped for path in one.iterdir()]
        ssds[0].rename(folder / "unmounted")
        assert "the path of a catalog drive" in refusal([*data, ssds[0]], ssds[1:])
        (folder / "unmounted").replace(ssds[0])

        store.changed[0], store.ssds[0] = data, ssds
        store.revive(0)
        store.wait_until_healthy()
        store.verify()


def test_release_0_5_refuses_the_store_and_the_drive(folder):
    require("release")
    release = extract_release(folder / "release", "776c96fe")
    with SsdStore(folder, drives=3, ssds=[1]) as store:
        store.begin()
        store.stop(0)
        data, ssds = store.directories(0), store.ssds.pop(0)
        assert "objstore-store.json was written by a newer version" in store.refusal(code=release)
        store.changed[0] = [*ssds, *data]
        assert "objstore-drive.json was written by a newer version" in store.refusal(code=release)
        store.changed[0], store.ssds[0] = data, ssds
        store.revive(0)
        store.verify()


def test_the_command_line_of_minio_takes_the_variable(folder):
    with SsdStore(folder, ssds=[2]) as store:
        variables = node_environment(CURRENT) | {
            "OBJSTORE_CATALOG_DIRS": ",".join(map(str, store.ssds[0])),
            "MINIO_ROOT_USER": ROOT_KEYS[0],
            "MINIO_ROOT_PASSWORD": ROOT_KEYS[1],
        }
        words = ["server", f"{folder}/drive{{1...4}}", "--address", store._address(0, 0)]
        words += ["--console-address", store._address(0, 1)]
        store.processes[0] = fork_program(words, variables, store.log_path(0), tuned=SMALL)
        store.wait_ready(0)
        store.s3.create_bucket(Bucket=BUCKET)
        store.write("minio")
        store.wait_until_led_by(*store.ssds[0])
        assert "2 of 3 replicas on 2 catalog drives" in store.banner()
        store.verify()
