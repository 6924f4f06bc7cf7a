"""Catalog drives in a cluster of real nodes."""

from __future__ import annotations

import pytest

from objstore.etcd.drives.startup_location import has_member
from tests.kit.machines.files import wipe
from tests.kit.machines.mixed_cluster import CURRENT, extract_release
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system(long=True)


@pytest.fixture
def folder():
    require("etcd")
    with quick_directory() as folder:
        yield folder


def test_the_drive_of_one_node_leads_returns_and_is_given_up(folder):
    with SsdStore(folder, nodes=3, drives=1) as store:
        store.begin()
        ssd, ring = store.ssd(2), store.admin(0, "cluster")["ring"]
        with store.under_load() as goes_on:
            store.restart_with(2, ssd)
            store.wait_until_led_by(ssd)
            assert "3 of 3 data drives and 1 of 1 catalog drive" in store.wait_until_healthy()
            store.kill(2)
            goes_on()
            store.revive(2)
            store.wait_until_led_by(ssd)

            ssd.rename(folder / "pulled")
            store.wait_for(ssd, "were rebuilt on the other drives")
            goes_on()
            (folder / "pulled").rename(ssd)
            store.wait_until_led_by(ssd)

            refused = store.command("drive", "retire", store.directories(2)[0], "--yes")
            assert "its node's last data drive" in refused.stderr
            assert store.command("drive", "retire", ssd, "--yes").returncode == 0
            store.wait_for(ssd, "retired and has no objects left")
            store.restart_with(2)
            goes_on()
        assert "3 of 3 drives online" in store.wait_until_healthy()
        assert store.admin(0, "cluster")["ring"] == ring
        store.verify()


def test_a_drive_in_each_node_holds_the_catalog_and_etcd(folder):
    with SsdStore(folder, nodes=3, drives=1, ssds=[1, 1, 1]) as store:
        store.begin()
        ssds = [store.ssd(node) for node in store.nodes]
        store.wait_until_led_by(*ssds)
        store.wait_until_healthy()
        assert all(map(has_member, ssds))
        with store.under_load() as goes_on:
            old = store.drive(ssds[1])["drive_id"]
            wipe(ssds[1])
            wait_until(lambda: store.drive(ssds[1])["drive_id"] != old, store.log_tails)
            goes_on()
            store.wait_until_led_by(*ssds)
            store.wait_until_healthy()

        # Without the setting on any node, the cluster waits, and says why.
        store.stop(*store.nodes)
        listed, store.ssds = store.ssds, {}
        for node in store.nodes:
            store.start(node)
        for node in store.nodes:
            wait_until(lambda n=node: "catalog_drive_not_listed" in store.log(n), store.log_tails)
        store.kill(*store.nodes)
        store.ssds = listed
        store.start_all()
        store.wait_until_led_by(*ssds)
        store.wait_until_healthy()
        store.verify()
        store.operate("check")


def test_a_node_refuses_the_setting_until_all_nodes_are_upgraded(folder):
    require("release")
    release = extract_release(folder / "release", "776c96fe")
    with SsdStore(folder, nodes=3, drives=1, tuned={}) as store:
        store.begin(release)
        store.stop(0)
        store.ssds[0] = [store.ssd(0)]
        refusal = store.refusal(0)
        assert "catalog drives need cluster feature level 7" in refusal
        assert store.peer_address(1) in refusal
        assert not store.ssd(0).exists()
        store.ssds[0] = []
        store.start(0, release)
        store.wait_ready(0)
        store.restart(0, CURRENT)
        store.restart(1, CURRENT)
        store.restart_with(2, store.ssd(2))
        assert store.drive(store.ssd(2))["role"] == "catalog"
        store.verify()
