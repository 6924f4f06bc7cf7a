"""The whole store in the admin API: what one needs to know when a drive has died at night."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.kit.clients.browser import PAGE, Browser
from tests.kit.waiting import until


def test_an_object_is_followed_to_its_shards(run):
    """Nobody believes in copies that he cannot see; after a loss he wants to know which objects are concerned."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        await browser.ask("PUT", "/s3/box/a%20b", body=os.urandom(1_300_000))
        found = (await browser.api("GET", "explain", bucket="box", key="a b"))[1]
        assert (found["size"], found["is_inline"], found["scheme"]) == (1_300_000, False, "2+2")
        assert found["blocks_count"] == len(found["blocks"]) == 2
        for block in found["blocks"]:
            assert {shard["state"] for shard in block["shards"]} == {"good"}
            assert len({shard["slot"] for shard in block["shards"]}) == 4
        cluster = (await browser.api("GET", "cluster"))[1]
        paths = {drive["slot"]: drive["directory"] for drive in cluster["drives"]}
        lost = found["blocks"][0]["shards"][1]["slot"]
        for folder, _, names in os.walk(f"{paths[lost]}/shards"):
            for name in names:
                os.unlink(os.path.join(folder, name))
        again = (await browser.api("GET", "explain", bucket="box", key="a b"))[1]
        states = {shard["slot"]: shard["state"] for shard in again["blocks"][0]["shards"]}
        assert states == {slot: "missing" if slot == lost else "good" for slot in paths}
        assert (await browser.api("GET", "explain", bucket="box", key="x"))[1][
            "code"
        ] == "NoSuchKey"

    run(story, directories=4, block_bytes=1 << 20)


@pytest.fixture(scope="module")
def small_layout():
    """These tests check the real size of the ring."""


def test_the_store_tells_how_it_is(run):
    """One page for what otherwise takes a command line, a metrics service and a log."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        cluster = (await browser.api("GET", "cluster"))[1]
        assert (cluster["state"], cluster["scheme"], len(cluster["drives"])) == ("ready", "1+0", 1)
        assert cluster["ring"]["slots"] == [cluster["drives"][0]["slot"]]
        assert len(cluster["ring"]["homes"]) == 256
        jobs = {job["name"]: job for job in (await browser.api("GET", "activity"))[1]["jobs"]}
        assert set(jobs) == {"repair", "rebuild", "move", "sweep", "garbage"}
        assert not any(job["is_running"] for job in jobs.values())
        history = (await browser.api("GET", "metrics", span="month"))[1]
        assert (history["step_s"], history["points"]) == (3600, [])
        inline = await browser.ask("PUT", "/s3/box/small", body=b"x")
        assert inline.status == 200
        small = (await browser.api("GET", "explain", bucket="box", key="small"))[1]
        assert (small["is_inline"], small["blocks"]) == (True, [])

    run(story)


@pytest.mark.parametrize("directories", [1, 2, 4])
def test_capacity_counts_a_shared_filesystem_once(run, directories):
    """All directories of the test server are on one filesystem."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        await browser.ask("PUT", "/s3/box/k", body=bytes(1000))

        async def list_drives():
            return (await browser.api("GET", "cluster"))[1]["drives"]

        # Drive usage is polled in the background.
        drives = await until(
            list_drives, accept=lambda rows: all(row["size_bytes"] for row in rows)
        )
        capacity = (await browser.api("GET", "capacity"))[1]
        size = shutil.disk_usage(drives[0]["directory"]).total
        assert capacity["size_bytes"] == pytest.approx(size, rel=0.25)
        assert 0 < capacity["free_bytes"] < capacity["size_bytes"]
        usable = [one["free_bytes"] for one in capacity["usable_free"]]
        assert 0 < usable[0] <= usable[-1] < capacity["free_bytes"]
        assert (capacity["stored_bytes"], capacity["objects"], capacity["buckets"]) == (1000, 1, 1)

    run(story, directories=directories)


@pytest.mark.parametrize(("directories", "raw_per_byte"), [(1, 1), (4, 2)])
def test_physical_bytes_count_shared_data_once(run, tmp_path, directories, raw_per_byte):
    """The figure holds without the first name of the data, and when a backup has further links to its files."""
    size = 8 << 20

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()

        async def check(names_count):
            found = (await browser.api("GET", "capacity"))[1]
            assert found["logical_bytes"] == names_count * size
            assert not found["is_physical_partial"]
            files = [root / f"catalog.sqlite{end}" for root in roots for end in ("", "-wal")]
            catalog_bytes = sum(path.stat().st_blocks * 512 for path in files)
            expected = raw_per_byte * size + catalog_bytes
            assert found["physical_bytes"] == pytest.approx(expected, abs=size // 4)
            saved_bytes = found["breakdown"]["saved_bytes"]
            assert saved_bytes == pytest.approx((names_count - 1) * size, abs=size // 2)

        drives = (await browser.api("GET", "cluster"))[1]["drives"]
        roots = [Path(drive["directory"]) for drive in drives]
        await browser.ask("PUT", "/s3/box/first", body=os.urandom(size))
        await check(1)
        originals = [path for root in roots for path in root.glob("shards/*/*")]
        for number in range(5):
            source = (*PAGE, ("x-amz-copy-source", "box/first"))
            await browser.ask("PUT", f"/s3/box/copy-{number}", headers=source)
        await check(6)
        for number, path in enumerate(originals):
            os.link(path, tmp_path / f"backup-{number}")
        await check(6)
        await browser.ask("DELETE", "/s3/box/first")
        for path in originals:  # The garbage collector would take some seconds.
            path.unlink(missing_ok=True)
        await check(5)

    run(story, directories=directories)
