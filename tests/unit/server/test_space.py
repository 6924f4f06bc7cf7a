"""The readiness notice about full drives."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.model.objects import Scheme
from objstore.server.space import space_notice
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
    members = [SimpleNamespace(drive=slot, is_draining=False) for slot in usages]
    ring = SimpleNamespace(members=members)
    rings = SimpleNamespace(current=ring, nodes={}, scheme=Scheme(1, 2), tolerance=1)
    assert space_notice(usages, rings, "nodes").partition(":")[0] == cause
