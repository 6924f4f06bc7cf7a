"""Directories of one node of several: what a start makes of them."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
from contextlib import asynccontextmanager
from functools import partial

import pytest
from msgspec.structs import replace

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.drive_records import DRIVES, records_in
from objstore.cluster.nodes import GATEWAY, NEW, NODES, REMOVED, list_nodes, record_node
from objstore.config.settings import build_settings
from objstore.drive_management.remote_drives import DIRECTORIES, register_drives
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.node_management.changes.gateways import deregister_gateway, keep_gateway_registered
from objstore.node_management.local.drive_registration import (
    DriveOwner,
    had_catalog_replica,
    name_without_disks,
    open_local_drives,
    owner_of,
    record_address,
    record_gateway,
    secret_file,
)
from objstore.operating_system.clock import SystemClock
from objstore.runtime.tasks import background
from objstore.storage.system_calls import SYSTEM
from tests.kit.fakes.router_client import RouterClient, router_with
from tests.kit.machines.files import fingerprint, swap
from tests.unit.node_management.conftest import add_node

pytestmark = pytest.mark.usefixtures("tiny_layout")

STORE = "5" * 32


def test_a_node_that_had_a_part_of_the_catalogue_belongs_to_a_cluster(tmp_path):
    """Where etcd and all copies are lost it would found another one, in which nothing is. A store of its own is none."""
    assert not had_catalog_replica([tmp_path])
    (tmp_path / CATALOG_FILE_NAME).touch()
    assert had_catalog_replica([tmp_path / "new", tmp_path])
    (tmp_path / CONTROL_FILE_NAME).touch()
    assert not had_catalog_replica([tmp_path])


def test_a_node_without_disks_is_one_node_over_all_its_starts(tmp_path):
    """It has no place to keep its name: each start would leave one more node that never comes back."""
    given = {"peer_address": "b:1", "join": ("a", "b"), "cluster_secret_file": tmp_path / "key"}
    settings = build_settings(given)

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            for _ in range(2):
                owner = DriveOwner(STORE, name_without_disks("b:1"))
                sites = await record_gateway(
                    settings, SystemClock(), SYSTEM, control=control, owner=owner
                )
                assert sites.listed == []
            (record,) = (await list_nodes(control)).values()
            assert (record.address, record.roles, record.out) == ("b:1", (GATEWAY,), "")

    asyncio.run(scenario())


@pytest.fixture
def settings(tmp_path):
    """Give the settings of the second node of two."""
    given = {"peer_address": "b:1", "join": ("a", "b"), "dirs": (tmp_path / "d1", tmp_path / "d2")}
    return build_settings(given | {"cluster_secret_file": tmp_path / "key"})


class Start:
    """Starts of a node, one after the other, beside one control store."""

    def __init__(self, settings, control):
        self.settings = settings
        self.control = control
        self.new_name = "first"
        """The node ID for empty directories."""

    @asynccontextmanager
    async def opened(self, *, store=STORE):
        """Open the directories for the length of a block."""
        marked = owner_of(self.settings.storage.dirs, self.settings.cluster.peer_address)
        name = marked.node or NodeId(self.new_name)
        owner = DriveOwner(store, name)
        sites = await open_local_drives(
            self.settings, SystemClock(), SYSTEM, control=self.control, owner=owner
        )
        try:
            yield sites
        finally:
            sites.record_clean_shutdown()
            sites.close()

    async def run(self, *, store=STORE):
        """Open the directories and close them again; return slots with their drives, who it was, and what is away."""
        async with self.opened(store=store) as sites:
            slots = {site.slot: site.drive_id for site in sites.listed}
            return slots, sites.node_id, dict(sites.offline)


def serve(settings, scenario):
    """Play a scenario with a control store of its own."""

    async def run():
        path = settings.storage.dirs[0].parent / "control.sqlite"
        async with SqliteControlStore(path, on_fatal=print) as control:
            await scenario(Start(settings, control))

    asyncio.run(run())


def test_a_data_node_does_not_restart_as_a_witness(settings) -> None:
    async def scenario(start):
        await start.run()
        witness = dataclasses.replace(settings.cluster, witness=True)
        start.settings = dataclasses.replace(settings, cluster=witness)
        with pytest.raises(StartupError, match="cluster drain b:1"):
            await start.run()

    serve(settings, scenario)


def test_drives_stay_the_same_over_restarts(settings) -> None:
    """Everything that they hold would be copied anew otherwise."""

    async def scenario(start):
        first = await start.run()
        assert len(first[0]) == 2
        assert await start.run() == first
        assert owner_of(settings.storage.dirs) == DriveOwner(STORE, first[1])

    serve(settings, scenario)


def test_a_machine_with_new_disks_is_the_one_at_its_address(settings) -> None:
    """Nothing in it says who it was; what its drives held has to be made again there, and not to be missed for ever."""

    async def scenario(start):
        slots, name, _ = await start.run()
        for directory in settings.storage.dirs:
            for path in directory.iterdir():
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        lives, other_name, away = await start.run(store=STORE)
        assert not away
        assert lives.keys() == slots.keys()
        assert not set(lives.values()) & set(slots.values())
        wanted = {
            item.key.removeprefix("rebuild/") for item in await start.control.list("rebuild/")
        }
        assert wanted == slots.keys()
        assert list(await list_nodes(start.control)) == [other_name]
        records = records_in(await start.control.list(DRIVES))
        assert {record.node for record in records.values()} == {other_name}
        assert name == other_name

    serve(settings, scenario)


@pytest.mark.parametrize(
    ("was_mount", "out", "cause"),
    [(False, "", ""), (True, REMOVED, ""), (True, "", "`objstore-node cluster remove b:1`")],
)
def test_a_replacement_is_formatted_unless_a_mount_is_missing(
    settings, monkeypatch, was_mount, out, cause
) -> None:
    async def scenario(start):
        slots, name, _ = await start.run()
        await record_node(start.control, name, lambda record: replace(record, out=out))
        roots = {directory.stat().st_ino for directory in settings.storage.dirs if was_mount}
        monkeypatch.setattr("objstore.node_management.local.drive_registration._ROOT_INODES", roots)
        for directory in settings.storage.dirs:
            directory.rename(directory.with_suffix(".old"))
        start.new_name = "second"
        drives, _, away = await start.run()
        assert drives.keys() == slots.keys()
        assert [cause in text for text in away.values()] == ([True, True] if cause else [])
        assert (drives == slots) == bool(cause)
        (record,) = (await list_nodes(start.control)).values()
        assert (record.node_id, record.out) == ("second", "")

    serve(settings, scenario)


def test_a_node_that_gets_the_address_of_another_leaves_its_drives_alone(settings) -> None:
    """Containers swap addresses when they restart."""

    async def scenario(start):
        first = await start.run()
        drive = await add_node(start.control, 7, address="b:1")
        assert await start.run() == first
        assert records_in(await start.control.list(DRIVES))[drive].node == "n7"
        assert list(await list_nodes(start.control)) == ["first", "n7"]

    serve(settings, scenario)


def test_a_gateway_that_was_forgotten_registers_again(settings, monkeypatch) -> None:
    monkeypatch.setattr("objstore.node_management.changes.gateways._CHECK_S", 0.01)

    async def scenario(start):
        control = start.control
        async with background(lambda: keep_gateway_registered(control, "g", settings.cluster)):
            for _ in range(2):
                async with asyncio.timeout(60):
                    while not any(r.level for r in (await list_nodes(control)).values()):  # noqa: ASYNC110 - polls
                        await asyncio.sleep(0.01)
                assert (await list_nodes(control))["g"].address == "b:1"
                await control.delete(NODES + "g")

    serve(settings, scenario)


def test_a_stopping_gateway_deletes_its_record_unless_it_was_removed(settings) -> None:
    async def scenario(start):
        control = start.control
        for node, out in (("stopping", ""), ("removed", REMOVED)):
            await record_node(control, node, partial(replace, out=out))
            assert node in await list_nodes(control)
            await deregister_gateway(control, node)
        assert (await list_nodes(control)).keys() == {"removed"}

    serve(settings, scenario)


def test_a_missing_mount_is_no_new_disk(settings) -> None:
    """What is stored below the mount point is lost from sight when the disk is mounted again."""

    async def scenario(start):
        slots, _, _ = await start.run()
        gone = settings.storage.dirs[1]
        gone.rename(gone.with_name("elsewhere"))
        gone.mkdir()
        again, _, away = await start.run()
        assert again == slots
        assert "is it mounted?" in away[str(gone)]

    serve(settings, scenario)


def test_drives_of_another_store_are_refused(settings) -> None:
    """Somebody mounted the wrong disk, and may want what is on it."""

    async def scenario(start):
        await start.run()
        with pytest.raises(StartupError, match=f"belong to store {STORE}, but the cluster serves"):
            await start.run(store="6" * 32)

    serve(settings, scenario)


def test_a_machine_that_comes_later_waits_until_data_is_wanted_there(settings, play) -> None:
    """It would take its part of all data in the hour in which it was switched on."""

    async def scenario(control):
        async def waits(name, **more):
            await record_address(control, NodeId(name), settings.cluster, **more)
            return (await list_nodes(control))[name].out == NEW

        await add_node(control, 4, address="")
        assert not await waits("n4")  # nothing is stored yet
        await control.put("buckets/b", b"")
        await add_node(control, 5, address="")
        assert await waits("n5")
        await add_node(control, 6, address="")
        assert not await waits("n6", is_known=True)
        assert not await waits("n0")

    play(scenario, 4)


def test_drives_are_told_to_nodes_of_the_same_store_alone(settings) -> None:
    """Those of another one would put their data there."""

    async def scenario(start):
        async with start.opened() as sites:
            peer = RouterClient(router_with(register_drives, sites))
            for store, count in ((STORE, 2), ("6" * 32, 0)):
                assert len(await DIRECTORIES.call(peer, store)) == count

    serve(settings, scenario)


def two_nodes(settings, drives, scenario):
    """Play a scenario with the stopped nodes `a` and `b`. Each has an etcd mirror on its first drive."""
    base = settings.storage.dirs[0].parent

    def start_of(name, control):
        given = {"peer_address": f"{name}:1", "join": ("a", "b"), "cluster_secret_file": base / "k"}
        dirs = tuple(base / f"{name}{number}" for number in range(drives))
        start = Start(build_settings(given | {"dirs": dirs}), control)
        start.new_name = name
        return start

    async def play(start):
        nodes = [start_of(name, start.control) for name in "ab"]
        slots = [(await node.run())[0] for node in nodes]
        for name in "ab":
            (folder := base / f"{name}0" / FOLDER).mkdir()
            async with SqliteControlStore.open(folder / CONTROL_FILE_NAME) as mirror:
                for item in await start.control.list(NODES):
                    await mirror.put(item.key, item.value)
        await scenario(base, nodes, slots)

    serve(settings, play)


@pytest.mark.parametrize(
    ("drives", "swapped"), [(2, [0]), (2, [1]), (4, [0]), (4, [0, 1]), (4, [1, 2, 3])], ids=str
)
def test_disks_of_another_node_stay_untouched_until_they_are_back(settings, drives, swapped):
    async def scenario(base, nodes, slots):
        pairs = [(base / f"a{number}", base / f"b{number}") for number in swapped]
        for pair in pairs:
            swap(*pair)
        before = [fingerprint(at) for pair in pairs for at in pair]
        for node, (name, other) in zip(nodes, ("ab", "ba"), strict=True):
            _, node_id, offline = await node.run()
            assert node_id == name
            assert offline == {
                f"{base}/{name}{n}": f"it holds the drive of node {other}:1 at {base}/{other}{n}: move the disk there"
                for n in swapped
            }
            file = secret_file(node.settings.storage.dirs, f"{name}:1")
            assert str(file.parent) not in offline
        assert [fingerprint(at) for pair in pairs for at in pair] == before
        for pair in pairs:
            swap(*pair)
        assert [await node.run() for node in nodes] == [(slots[0], "a", {}), (slots[1], "b", {})]

    two_nodes(settings, drives, scenario)


def test_all_disks_of_a_node_take_it_to_another_address_but_a_few_do_not(settings):
    async def scenario(base, nodes, slots):
        swap(base / "a0", base / "b0")
        (base / "a1").rename(base / "unmounted")
        with pytest.raises(StartupError, match="do not show which node runs at a:1"):
            await nodes[0].run()
        (base / "b1").rename(base / "a1")
        assert await nodes[0].run() == (slots[1], "b", {})

    two_nodes(settings, 2, scenario)


def test_an_outdated_copy_keeps_its_catalog_until_the_monitor_has_checked_the_others(settings):
    async def scenario(start):
        first = await start.run()
        drive = settings.storage.dirs[0]
        copy = shutil.copytree(drive, drive.with_name("copy"))
        (copy / CATALOG_FILE_NAME).write_bytes(b"perhaps the last one")
        await start.run()
        swap(drive, copy)
        slots, _, offline = await start.run()
        assert (slots, "outdated copy" in offline[str(drive)]) == (first[0], True)
        assert (drive / CATALOG_FILE_NAME).exists()
        swap(drive, copy)
        assert await start.run() == first

    serve(settings, scenario)
