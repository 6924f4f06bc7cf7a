"""The readiness notice about full drives."""

from __future__ import annotations

import pytest

from objstore.placement import ONE_ZONE, Member, assign
from objstore.replication.data_rings import DataRings
from objstore.server.free_space_reporting import space_notice
from objstore.storage.drive import DriveUsage

USAGES = {
    "+": DriveUsage(1000, 500, 100, 100, 50, 1),
    "s": DriveUsage(1000, 50, 100, 100, 50, 1),
    "i": DriveUsage(1000, 500, 100, 100, 1, 1),
    "-": DriveUsage(0, 0, 0, 0, 0, 0),
}


@pytest.mark.parametrize(
    ("drives", "cause"),
    [
        ("++-", ""),
        ("++i", "1 of 3 drives out of inodes"),
        ("+s-", "1 of 3 drives out of space; uploads need room on 2 nodes and find it on 1"),
        (
            "++ss",
            "2 of 4 drives out of space; uploads can fail for keys with most catalog replicas on those drives",
        ),
        ("ssi", "2 of 3 drives out of space and 1 of 3 drives out of inodes; uploads fail"),
    ],
)
def test_notice_names_the_cause_and_what_uploads_lack(drives, cause):
    usages = {str(number): USAGES[kind] for number, kind in enumerate(drives)}
    members = [Member(slot, slot, ONE_ZONE) for slot in usages]
    rings = DataRings({1: assign(members, None, partitions_count=4, width=3, version=1)})
    assert space_notice(usages, rings, "nodes").partition(":")[0] == cause


def test_a_full_catalog_drive_is_not_counted_with_the_data_drives():
    usages = {"0": USAGES["+"], "1": USAGES["+"], "2": USAGES["i"]}
    members = [Member(slot, slot, ONE_ZONE) for slot in usages]
    rings = DataRings({1: assign(members, None, partitions_count=4, width=3, version=1)})
    notice = space_notice(usages | {"cat-0": USAGES["s"], "cat-1": USAGES["+"]}, rings, "nodes")
    assert notice.startswith(f"{space_notice(usages, rings, 'nodes')}; 1 of 2 catalog drives out")


@pytest.mark.parametrize("is_catalog_full", [False, True])
def test_uploads_are_said_to_fail_only_if_they_need_a_full_catalog_drive(is_catalog_full):
    notice = space_notice({"cat-0": USAGES["s"]}, None, "nodes", is_catalog_full=is_catalog_full)
    assert ("uploads of any size fail" in notice) == is_catalog_full
