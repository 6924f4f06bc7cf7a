"""The startup plan of a store with catalog drives, and the devices that such a drive must not share."""

from __future__ import annotations

import asyncio
from itertools import combinations
from pathlib import Path

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_twins import read_twins, record_twins
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.startup.plan import Action, decide
from objstore.model.drive_roles import role_of
from tests.unit.drive_management.startup.test_plan import (
    RUN,
    actions,
    blank,
    known,
    refusal,
    replicated,
)

DISKS = [replicated(number) for number in range(4)]


def ssd(number, **said):
    path = f"/ssd/{number}"
    facts = {"path": path, "real": path, "drive": f"cat-{number}", "role": "catalog"}
    return replicated(number, **facts | said)


def layout(count, **said):
    """Return four data drives and `count` catalog drives, which have a replica of every partition."""
    ssds = {f"cat-{number}": f"/ssd/{number}" for number in range(count)}
    members = {**known(4).members, **ssds}
    groups = [frozenset({*ssds, *disks}) for disks in combinations(known(4).members, 3 - count)]
    facts = {"groups": frozenset(groups), "control": groups[0], "runs": dict.fromkeys(members, RUN)}
    return known(4, members=members, **facts | said)


def test_a_new_directory_replaces_only_a_drive_of_its_own_role():
    plan = decide([*DISKS, blank("/new")], layout(1))
    assert (actions(plan)["/new"], plan.unlisted) == ((Action.FORMAT, ""), {"cat-0": "/ssd/0"})
    plan = decide([*DISKS, blank("/new", role="catalog")], layout(1))
    assert (actions(plan)["/new"], plan.unlisted) == ((Action.FORMAT, "cat-0"), {})
    plan = decide([*DISKS[1:], ssd(0), blank("/new", role="catalog")], layout(1))
    assert (actions(plan)["/new"], plan.unlisted) == ((Action.FORMAT, ""), {"d0": "/mnt/0"})


@pytest.mark.parametrize(
    ("is_prepared", "action"), [(False, Action.OFFLINE), (True, Action.FORMAT)]
)
def test_an_empty_catalog_directory_is_formatted_only_if_it_is_mounted(is_prepared, action):
    empty = blank("/ssd/0", role="catalog", is_prepared=is_prepared)
    assert actions(decide([*DISKS, empty], layout(1)))["/ssd/0"] == (action, "cat-0")


@pytest.mark.parametrize(
    ("probes", "count", "text"),
    [
        ([*DISKS, ssd(0, role="data")], 1, "/ssd/0 holds a catalog drive, but is listed as a data"),
        ([*DISKS[1:], replicated(0, role="catalog")], 1, "/mnt/0 holds a data drive, but"),
        ([*DISKS, blank("/ssd/0")], 1, "/ssd/0 is the path of a catalog drive that is not there"),
        (DISKS, 2, "/ssd/1: this catalog drive is not listed"),
        ([*DISKS[:2], blank("/typo"), *map(ssd, range(3))], 3, "too few of the store's data"),
    ],
)
def test_slips_are_refused(probes, count, text):
    assert text in refusal(probes, layout(count))


def test_a_refusal_names_no_drive_that_was_replaced():
    groups = layout(3).groups | {frozenset({"cat-0", "cat-1", "cat-old"})}
    text = refusal(DISKS, layout(3, groups=groups))
    assert "/ssd/2" in text
    assert "cat-old" not in text


def test_outdated_copies_replace_half_of_the_data_drives_only_at_their_paths():
    def probes(folder):
        paths = {number: f"{folder}/{number}" for number in (2, 3)}
        copies = [replicated(n, path=path, real=path, run=RUN - 1) for n, path in paths.items()]
        return [*DISKS[:2], *copies, *map(ssd, range(3))]

    assert "/restored/2: an outdated copy" in refusal(probes("/restored"), layout(3))
    assert actions(decide(probes("/mnt"), layout(3)))["/mnt/2"][0] is Action.REINITIALIZE


def test_a_marked_data_drive_does_not_count_as_mistyped():
    probes = [*DISKS[:2], blank("/new"), *map(ssd, range(3))]
    plan = decide(probes, layout(3, marked=frozenset({"d3"})))
    assert actions(plan)["/new"][0] is Action.FORMAT


@pytest.mark.parametrize(
    ("devices", "twins"),
    [
        ({"d0": "a", "d1": "b", "cat-0": "c", "cat-1": "d"}, {}),
        ({"d0": "a", "d1": "b", "cat-0": "c", "cat-1": "c"}, {"cat-1": "/cat-0"}),
        ({"d0": "a", "d1": "b", "cat-0": "bc", "cat-1": "c"}, {"cat-0": "/d1"}),
        ({"d0": "a", "d1": "a", "cat-0": "a", "cat-1": "a"}, {}),
    ],
)
def test_a_catalog_drive_on_a_shared_device_has_a_twin_until_it_moves(tmp_path, devices, twins):
    listed = [
        DataDirectory(Path("/", name), name, role=role_of(name), disks=frozenset(disks))
        for name, disks in devices.items()
    ]

    async def scenario():
        async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
            await record_twins(control, listed)
            assert await read_twins(control) == twins
            for disks_of, expected in ((lambda _: (), twins), (lambda one: [one.path], {})):
                for one in listed:
                    one.disks = frozenset(disks_of(one))
                await record_twins(control, listed)
                assert await read_twins(control) == expected

    asyncio.run(scenario())
