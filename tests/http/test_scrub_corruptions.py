"""Random corruptions: the scrub finds all, repairs all that have redundancy, and names exactly the objects that are lost.

`OBJSTORE_CORRUPTIONS` sets their number, and `OBJSTORE_SEED` the seed. The expected results come from the files.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter, defaultdict
from contextlib import closing
from random import Random

import anyio
import apsw
import pytest

from objstore.integrity.scrub import rows, throttle
from objstore.metadata.sqlite.partition_rows import read_slices
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines import corruptions as damage
from tests.kit.s3_twin.arena import quick_directory

CORRUPTIONS = int(os.environ.get("OBJSTORE_CORRUPTIONS", "200"))
SEED = int(os.environ.get("OBJSTORE_SEED", "1"))
SHARES = {1: 0.2, 2: 0.1, 4: 0.7}
"""The share of the corruptions for each number of directories."""
PER_ROUND = 70
PER_FILE_FAULT = 400
"""Damage that needs a new catalog file takes seconds to repair, so it is rarer."""
STORAGE = {"block_bytes": 256 << 10, "inline_limit_bytes": 4096, "scrub_rate_bytes": 1 << 40}
KEYS = 12


@pytest.fixture(autouse=True)
def _unthrottled(monkeypatch):
    monkeypatch.setattr(throttle, "_BUSY_PERCENT", 100)
    monkeypatch.setattr(throttle, "_IDLE_PERCENT", 100)
    monkeypatch.setattr(rows, "_ROWS_MAX", 25)


async def fill(client, random):
    """Store current and noncurrent versions, delete markers, and parts of finished and open uploads: inline, copied and coded."""
    await client.enable_versioning()
    for number in range(KEYS):
        for size in random.sample([0, 300, 3000, 3000, 5000, 9000, 70_000], 4):
            await client.put(f"key-{number}", random.randbytes(size))
    for number in range(3):
        await client.put("large", random.randbytes(600_000))
        await client.upload(f"done-{number}", random.randbytes((2000, 9000, 600_000)[number]))
        await client.upload("open", random.randbytes((2000, 9000, 9000)[number]), is_open=True)


class Store:
    """The files of a stopped store as they should be, and the corruptions of one round."""

    def __init__(self, directories, random):
        self.directories, self.random = directories, random
        self.shards = {path: path.read_bytes() for path in damage.shard_files(directories)}
        self.blocks = defaultdict(list)
        for path in self.shards:
            self.blocks[path.name.rpartition("-")[0]].append(path)
        self.names = {row.data_id: row.name for row in damage.catalog_rows(self.replicas()[0])}
        self.faults = Counter()
        self.is_rebuilding = False

    def replicas(self):
        holders = (one for one in self.directories if (one / "catalog.sqlite").exists())
        return [directory for directory in holders if damage.catalog_rows(directory)]

    def corrupt(self, count):
        """Damage shards and rows. Return how many can be repaired, and the names of the lost objects."""
        random, replicas = self.random, self.replicas()
        tables = {directory: damage.catalog_rows(directory) for directory in replicas}
        row_count = 0 if len(self.directories) == 2 else count // 3
        repairable, lost, hidden = 0, set(), set()
        for number in random.sample(range(len(tables[replicas[0]])), row_count):
            if row_count:
                chosen = random.sample(
                    replicas, min(row_count, random.choice([1, 1, 2]), len(replicas))
                )
                for directory in chosen:
                    damage.damage_row(directory, row := tables[directory][number], random)
                if len(chosen) == len(replicas):
                    lost.add(row.name)
                    hidden.add(row.data_id)
                else:
                    repairable += len(chosen)
                row_count, count = row_count - len(chosen), count - len(chosen)
                self.faults["row"] += len(chosen)
        for block in random.sample(sorted(self.blocks), len(self.blocks)):
            if count and block[:32] not in hidden:
                damaged, is_lost = self._corrupt_block(self.blocks[block], count)
                count -= damaged
                repairable += 0 if is_lost else damaged
                lost.update([self.names[block[:32]]] * is_lost)
        return repairable, lost

    def _corrupt_block(self, paths, count_max):
        random, parity = self.random, min(2, len(paths) - 1)
        count = min(
            count_max, parity + 1 if random.random() < 0.1 else random.randint(1, parity or 1)
        )
        chosen, is_lost = random.sample(paths, count), count > parity
        if count == 2 and random.random() < 0.15:
            for path, other in (chosen, chosen[::-1]):
                path.write_bytes(self.shards[other])
            self.faults["swapped"] += 2
            return count, is_lost
        for path in chosen:
            # Bit flips in different chunks of all shards can still be repaired.
            fault = random.choice(damage.SHARD_FAULTS[is_lost and parity > 0 :])
            stale = self.shards[random.choice([other for other in self.shards if other != path])]
            damage.damage_shard(path, fault, random, stale)
            self.faults[fault] += 1
        return count, is_lost

    def check_and_restore(self, lost):
        """Every shard is as it was, unless its object is lost."""
        for path, data in self.shards.items():
            if not path.exists() or path.read_bytes() != data:
                assert self.names[path.name[:32]] in lost, path
                path.write_bytes(data)
        for directory in self.directories:
            for path in directory.glob("quarantine/*"):
                shutil.rmtree(path) if path.is_dir() else path.unlink()

    def contents(self):
        """Return the content of each replica, without the row IDs that are local to a file."""
        found = []
        for directory in self.replicas():
            with closing(apsw.Connection(str(directory / "catalog.sqlite"))) as connection:
                assert connection.pragma("integrity_check") == "ok"
                partition = connection.execute("SELECT max(partition) FROM shards").get
                slices = read_slices(connection, partition)
                found.append([one for one in slices if one.bucket_id])
        return found


async def complete_pass(client):
    """Repeat passes while a drive is offline because its catalog file is being replaced."""
    for _ in range(200):
        if (result := await client.run())["result"] == "complete":
            break
    return result


async def scrub(opener, store):
    async with opener(*store.directories, **STORAGE) as web:
        client = ScrubClient(web)
        result = await client.run()
        if len(store.directories) > 2 and any("offline" in one for one in result["skipped"]):
            # A lookup met a damaged row before the scrub did. The drive's rebuild now repairs shards too.
            store.is_rebuilding = True
            result = await complete_pass(client)
            await client.replicated(store.directories)
        listed = await client.unrecoverable()
    # A part has no key if the record of its object is damaged too.
    has_lost_record = any(one["key"].startswith("done") and not one["upload_id"] for one in listed)
    assert all(one["bucket"] == "box" and (one["key"] or has_lost_record) for one in listed)
    return result, listed


async def data_round(opener, store, count):
    catalog = store.directories[0] / "catalog.sqlite"
    contents, before, original = store.contents(), store.faults.total(), catalog.read_bytes()
    repairable, lost = store.corrupt(count)
    result, listed = await scrub(opener, store)
    assert (result["result"], result["skipped"]) == ("complete", [])
    if not store.is_rebuilding:
        assert (result["found"], result["repaired"]) == (store.faults.total() - before, repairable)
    assert {one["upload_id"] or (one["key"], one["version_id"]) for one in listed} == lost
    store.check_and_restore(lost)
    if len(contents) == 1:
        catalog.write_bytes(original)
    assert store.contents() == contents


async def file_round(opener, store):
    contents, directory = store.contents(), store.random.choice(store.replicas())
    store.faults[fault := store.random.choice(damage.FILE_FAULTS)] += 1
    damage.damage_file(directory, fault, store.random)
    async with opener(*store.directories, **STORAGE) as web:
        client = ScrubClient(web)
        result = await complete_pass(client)
        assert (result["result"], await client.unrecoverable()) == ("complete", []), fault
        assert result["repaired"] == result["found"], fault
        await client.replicated(store.directories)
    store.check_and_restore(set())
    assert store.contents() == contents, fault


@pytest.mark.parametrize("count", SHARES)
def test_every_corruption_is_found_and_repaired_if_it_has_redundancy(opener, count):
    async def story(folder):
        random, directories = Random(SEED), [folder / f"d{number}" for number in range(count)]
        async with opener(*directories, **STORAGE) as web:
            await fill(client := ScrubClient(web), random)
            await client.replicated(directories)
        store, wanted = Store(directories, random), round(CORRUPTIONS * SHARES[count])
        file_faults = -(-wanted // PER_FILE_FAULT) if count > 2 else 0
        while (left := wanted - file_faults - store.faults.total()) > 0:
            await data_round(opener, store, min(PER_ROUND, left))
        # These come last, because the rebuild of a renewed drive would repair shards before the scrub finds them.
        for _ in range(file_faults):
            await file_round(opener, store)
        print(count, "directories:", store.faults.total(), dict(store.faults))  # noqa: T201 - for long runs

    with quick_directory() as folder:
        anyio.run(story, folder)
