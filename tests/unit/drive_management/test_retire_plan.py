"""What `drive retire` says about the copies of the catalog."""

from __future__ import annotations

import pytest

from objstore.admin.store.drives import RetirePlan, with_catalog_effect
from objstore.cli.admin.drives import _effect
from objstore.drive_management.inventory import KnownDrive
from objstore.placement import ONE_ZONE, Member, assign


@pytest.mark.parametrize(
    ("others", "width", "sole"),
    [
        ("a cat-2", 3, "/cat-2"),
        ("a b", 3, "/a"),
        ("a b cat-2", 3, ""),
        ("a b c", 3, ""),
        ("a", 1, ""),
    ],
)
def test_the_fall_to_one_copy_is_announced(others, width, sole):
    names = sorted([*others.split(), "cat-1"])
    drives = [
        KnownDrive(
            name,
            name,
            "",
            f"/{name}",
            "",
            is_local=True,
            is_node_up=True,
            is_full=False,
            mark="",
            absence=None,
        )
        for name in names
    ]
    members = [Member(name, name, ONE_ZONE) for name in names]
    ring = assign(members, None, partitions_count=4, width=width, version=1)
    plan = RetirePlan(drive_id="cat-1", directory="/cat-1", role="catalog")
    text = _effect(with_catalog_effect(plan, ring, drives))
    assert (f"falls from 3 copies to one, in {sole}" in text) == bool(sole)
