"""The next steps that the drive inventory gives for a retired drive, and for a catalog drive that is offline."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.cluster.absences import Absence
from objstore.cluster.drive_marks import OUT, RETIRED
from objstore.drive_management.directories import UNLISTED
from objstore.drive_management.inventory import DriveInventory, KnownDrive, lacks_catalog_space
from objstore.placement import ONE_ZONE, Member, assign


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


@pytest.mark.parametrize(
    ("cause", "mark", "absence", "step"),
    [
        ("failed", "", None, "its catalog replicas starts within 1 min. Replace it"),
        ("failed", OUT, Absence(), "are being rebuilt on the other drives"),
        (
            "failed",
            OUT,
            Absence(obstacle="too few"),
            "cannot be rebuilt elsewhere, because too few",
        ),
        (UNLISTED, OUT, Absence(is_empty=True), "were rebuilt on the other drives. To use it"),
    ],
)
def test_an_offline_catalog_drive_is_said_to_heal_only_if_it_can(cause, mark, absence, step):
    drive = KnownDrive(
        drive_id="cat-1",
        slot="cat-1",
        address="",
        path="/ssd",
        cause=cause,
        is_local=True,
        is_node_up=True,
        is_full=False,
        mark=mark,
        absence=absence,
    )
    assert step in inventory_of(has_only_replica=False).next_step(drive)
    alone = inventory_of(has_only_replica=True)
    assert "Mount it again, or if it is lost, restore" in alone.next_step(drive)
    assert not alone.is_healing(drive)


def inventory_of(*, has_only_replica):
    return DriveInventory(None, SimpleNamespace(has_only_replica=lambda _: has_only_replica), 0.0)


@pytest.mark.parametrize(
    ("states", "is_lacking"),
    [("+", False), ("f", True), ("f++", False), ("ff+", True), ("fx+", True), ("xx+", False)],
)
def test_the_catalog_lacks_space_only_if_a_majority_needs_a_full_drive(states, is_lacking):
    """`f` is a full drive, `x` a failed one, and `+` one that works."""
    drives = [
        KnownDrive(
            f"cat-{n}",
            f"cat-{n}",
            "",
            "",
            "failed" * (state == "x"),
            is_local=True,
            is_node_up=True,
            is_full=state == "f",
            mark="",
            absence=None,
        )
        for n, state in enumerate(states)
    ]
    members = [Member(one.slot, one.slot, ONE_ZONE) for one in drives]
    ring = assign(members, None, partitions_count=4, width=len(states), version=1)
    assert lacks_catalog_space(ring, drives) == is_lacking
