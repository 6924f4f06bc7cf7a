"""The capacity planner, compared with what the tolerance handler reports for a store with the same drives."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from objstore.cli.capacity import parse_node
from objstore.cli.main import cli
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import NEW_CLUSTER_KEY
from objstore.cluster.nodes import STORAGE, record_node
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import BALANCED_RING
from objstore.cluster.tolerance import DRIVE_TOLERANCE_KEY
from objstore.health.fault_tolerance import Survey, ToleranceHandler
from objstore.model.errors import InvalidArgument
from objstore.model.features import SUPPORTED_LEVEL
from objstore.placement import ONE_ZONE
from objstore.replication.data_rings import open_rings, read_rings
from objstore.replication.erasure_code_goals import founding_item
from objstore.replication.protection import protection_of
from tests.unit.health.test_node_loss_verdict import Room

EXTENDED = [pytest.mark.system, pytest.mark.extended]


def run(arguments):
    return CliRunner().invoke(cli, ["capacity", *arguments.split()])


async def found(control, nodes):
    """Record the nodes and publish the first ring, as a new store does."""
    slots = []
    for number, (sizes, zone) in enumerate(map(parse_node, nodes)):
        about = {
            "address": f"n{number}:1",
            "roles": (STORAGE,),
            "zone": zone or ONE_ZONE,
            "level": SUPPORTED_LEVEL,
        }
        await record_node(
            control, f"n{number}", lambda one, about=about: msgspec.structs.replace(one, **about)
        )
        for size in sizes:
            slots.append(slot := f"d{len(slots)}")
            record = DriveRecord(slot, "/d", node=f"n{number}")
            await control.put(DRIVES + slot, msgspec.json.encode(record))
            await record_capacity(
                control, slot, DriveCapacity(slot, size, 1), is_count_complete=True
            )
    for key, value in {
        CLUSTER_KEY: b"id",
        NEW_CLUSTER_KEY: b"",
        DRIVE_TOLERANCE_KEY: b"2",
        **founding_item("auto", len(nodes)),
    }.items():
        await control.put(key, value)
    await open_rings(control, slots)

    async def survey():
        return Survey((), ())

    return ToleranceHandler(
        control=control,
        drives=dict.fromkeys(slots, Room(100)),
        survey=survey,
        domain="nodes" if len(nodes) > 1 else "directories",
        is_reduced=False,
    )


@pytest.mark.parametrize(
    "layout",
    [
        "4x8TB 4x8TB 4x8TB 4x8TB",
        "2x1TB 1TB",
        pytest.param("4x8TB,2x4TB", marks=EXTENDED),
        pytest.param("4x8TB@a 2x16TB,1x4TB@b 3x4TB@c 2x8TB@a 1x20TB@c", marks=EXTENDED),
        pytest.param("1TB 1TB 1TB 1TB 1TB", marks=EXTENDED),
        pytest.param("2x1TB 2x1TB 2x1TB 2x1TB 2x1TB 2x1TB 2x3TB", marks=EXTENDED),
    ],
)
def test_each_choice_is_what_a_store_reports(layout, tmp_path):
    nodes = layout.split()
    choices = json.loads(run(" ".join(f"--node {one}" for one in nodes) + " --json").output)[
        "choices"
    ]
    assert sum(choice["is_default"] for choice in choices) == 1

    async def compare(choice, path):
        async with SqliteControlStore(path, on_fatal=print) as control:
            handler = await found(control, nodes)
            if choice["reason"]:
                with pytest.raises(InvalidArgument, match=choice["reason"][:7]):
                    await handler.choose(choice["tolerance"], choice["data"])
                return
            data = None if choice["is_default"] else choice["data"]
            plan = await handler.choose(choice["tolerance"], data)
            rings = await read_rings(control)
            await control.put(BALANCED_RING, b"%d" % rings.version)
            limits = (await handler.report()).no_data_loss
            if len(nodes) > 1:
                listed = [f"n{number}:1" for number in range(len(nodes))]
                catalog = await cluster_metadata_ring(control, None, listed)
                protection = protection_of(rings.current, catalog.width)
                assert choice["protection"] == msgspec.to_builtins(protection)
                assert protection.drives_without_loss == min(limits.drives.count, catalog.width - 1)
        assert choice["scheme"] == f"{rings.scheme.k}+{rings.scheme.m}"
        assert choice["capacity"]["usable_bytes"] == pytest.approx(plan.usable_bytes, rel=0.01)
        assert choice["survives"] == json.loads(msgspec.json.encode(limits))

    for number, choice in enumerate(choices):
        asyncio.run(compare(choice, tmp_path / f"{number}.sqlite"))


@pytest.mark.parametrize(
    "nodes", [1, 4, pytest.param(3, marks=EXTENDED), pytest.param(5, marks=EXTENDED)]
)
def test_the_manual_has_the_same_figures(nodes):
    page = (Path(__file__).parents[3] / "docs" / "redundancy.md").read_text()
    choices = json.loads(run(f"--nodes {nodes} --drives 4 --drive-size 8TB --json").output)
    for one in choices["choices"]:
        scheme = (one["scheme"] or "").replace("1+2", "3 copies")
        if one["is_default"]:
            outage, loss = (one["protection"][f"drives_without_{x}"] for x in ("outage", "loss"))
            assert re.search(rf"(?m)^\| {nodes} \| 4 \| {outage} drive.* \| {loss} drive", page)
        if one["data"]:
            (row,) = re.findall(rf"(?m)^\| `{re.escape(one['data'])}`: .*", page)
            cell = row.split(" | ")[nodes - 2]
            assert cell.startswith("**") == one["is_default"]
            assert cell.strip("*") in {scheme, f"{scheme} ({one['bytes_per_byte']:.3g})"}


def test_the_text_says_what_is_not_survived():
    output = run("--nodes 3 --drives 4 --drive-size 9TB").output
    default = output.partition("Option 2 (default)")[2].partition("Option")[0]
    assert "5+4 erasure coding, 1.80 bytes" in default
    assert "60.0 TB" in default
    assert "1 node and then 1 drive" in default
    assert "NOT of two nodes" in default
    assert "Choose with:    objstore-node tolerance --survive node+drive" in default
    assert "`objstore-node tolerance 2` needs 5 nodes, not 3" in output


def test_the_text_tells_two_nodes_from_tolerance_2():
    *_, data_only, everything = run("--nodes 5 --drive-size 1TB").output.split("Option")
    assert "tolerance --survive two-nodes" in data_only
    assert "Metadata:       two failed nodes at once can stop requests" in data_only
    assert "tolerance 2" in everything
    assert "Metadata:       survives two failed nodes or drives" in everything


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("", "give --drive-size"),
        ("--nodes 4 --node 1TB", "give --drive-size"),
        ("--drive-size 8", "not a drive size"),
        ("--drive-size 99999999TB", "not a drive size"),
        ("--nodes 0 --drive-size 1TB", "not in the range"),
        ("--nodes 64 --drives 999 --drive-size 1TB", "at most 64 nodes and 1024 drives"),
        ("--node 0x1TB", "is not like"),
        ("--node 1TB@", "is not like"),
        ("--node 4x", "not a drive size"),
    ],
)
def test_bad_input_is_explained(arguments, cause):
    result = run(arguments)
    assert (result.exit_code, cause in result.output) == (2, True), result.output


PIECES = ["4", "999", "x", "TB", "GiB", ",", "@", ".", " ", "\n"]


@given(st.lists(st.sampled_from(PIECES) | st.text(max_size=2), max_size=10).map("".join))
def test_the_parser_returns_drives_or_raises_value_error(text):
    try:
        sizes, _ = parse_node(text)
    except ValueError:
        return
    assert 0 < len(sizes) <= 1024
    assert min(sizes) > 0


@pytest.mark.parametrize(
    ("layout", "count", "text"),
    [
        (
            "--drives 4",
            1,
            "1 of 3 replicas on 1 catalog drive; requests and stored objects survive the loss of that drive",
        ),
        (
            "--drives 5",
            3,
            (
                "3 of 3 replicas on 3 catalog drives; requests survive the loss of 1 catalog drive, "
                "and stored objects survive the loss of 2 catalog drives"
            ),
        ),
        (
            "--drives 6",
            2,
            "2 of 5 replicas on 2 catalog drives; requests and stored objects survive the loss of all catalog drives",
        ),
        (
            "--nodes 3",
            2,
            "3 of 3 replicas on 6 catalog drives; requests survive the loss of 1 catalog drive,",
        ),
        (
            "--drives 1",
            1,
            "1 catalog drive; the loss of that drive can stop requests and destroy stored objects",
        ),
    ],
)
def test_catalog_drives_change_only_the_line_about_the_catalog(layout, count, text):
    plain = run(f"{layout} --drive-size 8TB").output.splitlines()
    lines = run(f"{layout} --drive-size 8TB --catalog-drives {count}").output.splitlines()
    assert [line for line in lines if not line.startswith("  Catalog:")] == plain
    assert text in next(line for line in lines if line.startswith("  Catalog:"))
