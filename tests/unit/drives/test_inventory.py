"""The next steps that the drive inventory gives for a retired drive."""

from __future__ import annotations

import pytest

from objstore.cluster.absences import Absence
from objstore.cluster.drive_marks import RETIRED
from objstore.drives.directories import UNLISTED
from objstore.drives.inventory import DriveInventory, KnownDrive


@pytest.mark.parametrize(
    ("has_managed_etcd", "cause", "is_node_up", "can_be_pulled"),
    [
        (False, "", True, True),
        (True, "", True, False),
        (True, "its node does not respond", False, False),
        (True, UNLISTED, True, True),
    ],
)
def test_an_empty_drive_can_be_pulled_only_if_it_holds_no_etcd_member(
    has_managed_etcd, cause, is_node_up, can_be_pulled
):
    drive = KnownDrive(
        drive_id="d",
        slot="d",
        address="10.0.0.1:9002",
        path="/d",
        cause=cause,
        is_local=False,
        is_node_up=is_node_up,
        is_full=False,
        mark=RETIRED,
        absence=Absence(is_empty=True),
    )
    step = DriveInventory(None, None, 0.0, has_managed_etcd=has_managed_etcd).next_step(drive)
    assert ("can be pulled" in step) == can_be_pulled
    assert ("restart the node without it" in step) != can_be_pulled
