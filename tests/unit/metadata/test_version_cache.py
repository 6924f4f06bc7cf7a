"""What is remembered of the catalogue is what the file says now, however reads and commits meet."""

from __future__ import annotations

import asyncio
import random

import pytest

from objstore.metadata.catalog import VersionState
from objstore.metadata.state_machine.commands import OpenShard, PutPart, SetVersioning
from objstore.metadata.version_cache import ENTRY_BYTES, VersionCache
from objstore.model.errors import DriveUnavailable
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import Versioning
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.replica_group import open_group

BUCKET = bucket_record()
PARTITION = PartitionId(3)
KEYS = [ObjectKey(b"a"), ObjectKey(b"b")]


class World:
    """A file in a dictionary, with look-ups and commits that take several steps."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.kit = CommandKit(BUCKET.bucket_id)
        self.kept = VersionCache(100 * ENTRY_BYTES)
        self.file = dict.fromkeys(KEYS)
        self.running = []

    def look(self, key):
        """Steps of one look-up."""
        read = self.kept.begin(PARTITION, BUCKET.bucket_id, key)
        yield
        found = VersionState(Versioning.UNSET, self.file[key])
        yield
        if read is not None:
            self.kept.keep(read, found)

    def commit(self, key):
        """Steps of one commit: before it, after it, the end."""
        command = self.kit.put(key, self.rng.randbytes(4))
        with self.kept.changing([(PARTITION, [command])]):
            yield
            if self.rng.random() < 0.8:  # else rolled back
                self.file[key] = command.version
            yield

    def step(self):
        choice = self.rng.randrange(8)
        if choice == 0 and not any(step.__name__ == "commit" for step in self.running):
            self.running.append(self.commit(self.rng.choice(KEYS)))
        elif choice <= 2 and len(self.running) < 5:
            self.running.append(self.look(self.rng.choice(KEYS)))
        elif choice == 3 and self.rng.random() < 0.1:
            self.kept.forget(PARTITION)
        elif self.running:
            story = self.rng.choice(self.running)
            if next(story, "over") == "over":
                self.running.remove(story)


@pytest.mark.parametrize("seed", range(20))
def test_what_is_remembered_is_what_the_file_says(seed):
    """After every step of reads and commits that run through each other."""
    world = World(seed)
    hits = 0
    for _ in range(1_000):
        world.step()
        for key in KEYS:
            found = world.kept.find(PARTITION, BUCKET.bucket_id, key)
            if found is not None:
                hits += 1
                assert found.version is world.file[key], f"seed {seed}"
    assert hits > 20


def remember(kept, key, state=None):
    read = kept.begin(PARTITION, BUCKET.bucket_id, key)
    if read is not None:
        kept.keep(read, state or VersionState(Versioning.UNSET, None))


def is_kept(kept, key):
    return kept.find(PARTITION, BUCKET.bucket_id, key) is not None


def test_commands_drop_what_they_may_change():
    """One on a bucket concerns all keys; a part of an upload concerns none."""
    kept = VersionCache(100 * ENTRY_BYTES)
    kit = CommandKit(BUCKET.bucket_id)
    remember(kept, KEYS[0])
    upload = kit.create_upload(b"a").upload
    with kept.changing([(PARTITION, [kit.put_part(upload, 1, 5)])]):
        assert is_kept(kept, KEYS[0])
    for command in (kit.make(OpenShard), kit.make(SetVersioning, versioning=Versioning.ENABLED)):
        remember(kept, KEYS[0])
        with kept.changing([(PARTITION, [command])]):
            assert not is_kept(kept, KEYS[0])
            remember(kept, KEYS[1])
        assert not is_kept(kept, KEYS[1])
    assert issubclass(PutPart, type(kit.put_part(upload, 1, 5)))


def test_memory_is_bounded_and_what_is_asked_for_stays():
    """What fits stays whole, however it is asked for; beyond that goes what nobody asked for."""
    kept = VersionCache(20 * ENTRY_BYTES)
    numbers = [ObjectKey(b"%d" % number) for number in range(1_000)]
    for key in numbers[:19] * 2:
        remember(kept, key) if not is_kept(kept, key) else None
    assert all(is_kept(kept, key) for key in numbers[:19])
    for key in numbers:
        remember(kept, key)
        remember(kept, KEYS[0]) if not is_kept(kept, KEYS[0]) else None
    assert is_kept(kept, KEYS[0])
    assert sum(is_kept(kept, key) for key in numbers) == 19


def test_a_look_up_that_fails_leaves_nothing():
    """An announced read that found nothing out is forgotten, and nothing is kept without memory for it."""
    kept = VersionCache(20 * ENTRY_BYTES)
    read = kept.begin(PARTITION, BUCKET.bucket_id, KEYS[0])
    kept.keep(read, None)
    assert not is_kept(kept, KEYS[0])
    assert VersionCache(0).begin(PARTITION, BUCKET.bucket_id, KEYS[0]) is None


def test_a_replicated_catalogue_answers_from_memory_what_it_found_before(tmp_path):
    """Until the key is written, by whichever way; the second look-up asks no file."""

    async def scenario():
        async with open_group(tmp_path) as group:
            catalog = group.catalog
            kit = CommandKit(BUCKET.bucket_id)
            await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            for data in (b"first", b"second"):
                outcome = catalog.submit_now(BUCKET, KEYS[0], kit.put(KEYS[0], data))
                assert (await outcome).version_id
                with pytest.raises(DriveUnavailable):
                    catalog.find_now(BUCKET, KEYS[0])
                found = await catalog.find(BUCKET, KEYS[0])
                assert found.version.body.data == data
                assert catalog.find_now(BUCKET, KEYS[0]) is found

    asyncio.run(scenario())


def test_a_write_without_a_waiter_outlives_its_leader(tmp_path):
    """Whoever proposed it waits for its outcome only: it is made again where its leader failed under it."""

    async def scenario():
        async with open_group(tmp_path) as group:
            catalog = group.catalog
            kit = CommandKit(BUCKET.bucket_id)
            await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            await catalog.submit(BUCKET, KEYS[0], kit.put(KEYS[0], b"before"))
            leader = next(store for _, store in group.keeper._serving.items())
            outcomes = [
                catalog.submit_now(BUCKET, KEYS[0], kit.put(KEYS[0], b"%d" % number))
                for number in range(20)
            ]
            leader.abandon(OSError("gone"))
            group.keeper.on_failure(leader, OSError("gone"))
            await asyncio.gather(*outcomes)
            assert (await catalog.find(BUCKET, KEYS[0])).version.body.data.isdigit()

    asyncio.run(scenario())
