"""`cluster check` on a cluster with catalog drives."""

from __future__ import annotations

import pytest

from tests.kit.machines.layouts import SMALL
from tests.kit.machines.ssd_store import SsdStore
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

NO_MARK_OUT = {**SMALL, "objstore.drive_management.inventory._CATALOG_AFTER_S": 3_600.0}
"""The replicas of an offline drive stay assigned to it."""


@pytest.fixture
def store():
    require("etcd")
    with (
        quick_directory() as folder,
        SsdStore(folder, nodes=3, drives=1, ssds=[1, 1, 1], tuned=NO_MARK_OUT) as store,
    ):
        store.options = ("--drive-out-after-s", "1h")
        store.begin()
        yield store


def check_until(store, code, *texts):
    def is_expected(done):
        return done.returncode == code and all(text in done.stdout for text in texts)

    return wait_until(
        lambda: store.ask("check"), store.log_tails, accept=is_expected, every_s=0.5
    ).stdout


def test_catalog_drives_are_listed_and_an_offline_one_is_explained(store):
    ssds = [store.ssd(node) for node in store.nodes]
    check_until(store, 0, *(f"{ssd}: 0 shards verified" for ssd in ssds))
    ssds[2].rename(store.folder / "pulled")
    report = check_until(store, 1, f"{ssds[2]}: ", "Next step: bring the offline drives")
    assert f"{ssds[2]}: 0 shards verified" not in report
    assert "while they move" not in report
