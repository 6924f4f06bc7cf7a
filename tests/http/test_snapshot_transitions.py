"""Lifecycle transitions leave snapshots unchanged, and store no data twice."""

from __future__ import annotations

import re
from random import Random

import pytest

from tests.http.test_lifecycle_execution import advance, set_rule
from tests.http.test_snapshots import VERSION, Client

BODY = Random(2).randbytes(900_000)
REDUCED = "REDUCED_REDUNDANCY"


@pytest.fixture
def play(run):
    return lambda story: run(lambda web: story(Client(web)), directories=3)


async def add_transition(client, storage_class=REDUCED):
    target = f"<StorageClass>{storage_class}</StorageClass>"
    await set_rule(
        client.web,
        f"<Transition><Days>30</Days>{target}</Transition><NoncurrentVersionTransition>"
        f"<NoncurrentDays>30</NoncurrentDays>{target}</NoncurrentVersionTransition>",
    )
    await advance(client.web, 32)


async def shown_class(client, snapshot=""):
    """Return the class of `key`, on which a listing and a read must agree."""
    headers = {VERSION: snapshot} if snapshot else {}
    listing = (await client.ok("GET", "", b"", headers)).body.decode()
    (listed,) = re.findall("<StorageClass>(.*?)<", listing)
    read = await client.ok("GET", "key", b"", headers)
    assert (read.body, read.headers.get("x-amz-storage-class", "STANDARD")) == (BODY, listed)
    return listed


async def overhead(client, root):
    """Return the bytes on the drives for each byte of the object. Linked files count once."""
    await advance(client.web, 1)
    await client.job("garbage-collector").work()
    files = (path.stat() for path in root.glob("d*/shards/**/*") if path.is_file())
    return round(sum({one.st_ino: one.st_size for one in files}.values()) / len(BODY), 1)


def test_the_rewrite_waits_only_for_the_snapshots_that_show_the_old_class(play, tmp_path):
    async def story(client):
        await client.ok("PUT", "key", BODY)
        older = [await client.take(), await client.take()]
        await add_transition(client)
        newer = await client.take()
        assert await shown_class(client) == await shown_class(client, newer) == REDUCED
        await client.ok("DELETE", lifecycle="")
        while older:
            assert (await shown_class(client, older[-1]), await overhead(client, tmp_path)) == (
                "STANDARD",
                3.0,
            )
            await client.delete_snapshot(older.pop())
            await advance(client.web, 0)
        assert (await shown_class(client, newer), await overhead(client, tmp_path)) == (
            REDUCED,
            1.5,
        )

    play(story)


@pytest.mark.parametrize(
    ("target", "is_noncurrent"), [(REDUCED, False), ("STANDARD_IA", False), (REDUCED, True)]
)
def test_a_restore_brings_the_class_back(play, tmp_path, target, is_noncurrent):
    async def story(client):
        if is_noncurrent:
            await client.versioning("Enabled")
        await client.ok("PUT", "key", BODY)
        snapshot = await client.take()
        if is_noncurrent:
            await client.ok("DELETE", "key")
        await add_transition(client, target)
        assert await shown_class(client, snapshot) == "STANDARD"
        assert target in (await client.ok("GET", versions="")).body.decode()
        assert (await client.restore("", snapshot=snapshot))["restored"] == 1
        for one in await client.snapshots():
            await client.delete_snapshot(one)
        await advance(client.web, 0)
        assert await shown_class(client) == "STANDARD"
        assert await overhead(client, tmp_path) == 3.0 + 1.5 * is_noncurrent

    play(story)
