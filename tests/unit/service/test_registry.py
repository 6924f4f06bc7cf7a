"""A name is there and usable, or gone; whatever happens on the way."""

from __future__ import annotations

import contextlib

import anyio
import msgspec
import pytest
import xxhash

from objstore.metadata.state_machine.commands import CloseShard
from objstore.model.errors import (
    BucketAlreadyExists,
    BucketAlreadyOwnedByYou,
    BucketNotEmpty,
    NoSuchBucket,
    NoSuchKey,
    OperationAborted,
    SlowDown,
)
from objstore.model.names import BucketName, ObjectKey
from objstore.model.objects import BucketRecord, Usage
from objstore.model.versioned import RecordCodec
from objstore.s3.inputs import (
    BucketInput,
    CreateBucketInput,
    CreateMultipartUploadInput,
    NewObject,
    PutBucketTaggingInput,
)

BOX = CreateBucketInput(BucketName("box"))


async def _works(world, record):
    """Write and read in a bucket."""
    await world.put(record, b"probe", b"bytes")
    assert await world.get(record, b"probe") == b"bytes"


@pytest.mark.parametrize("steps", range(8))
def test_create_that_is_cut_off_leaves_a_bucket_or_none(run, power_cut, steps):
    """Shards open before the name is published, so that a found name always works (s3 rule 1.3)."""

    async def story(world):
        world.power.steps_left = steps
        with contextlib.suppress(power_cut):
            await world.buckets.create_bucket(world.call(), BOX)
        registry = world.restart_registry()
        await registry.recover(world.clock.now())
        found = await registry.find("box")
        if found is None:
            await world.buckets.create_bucket(world.call(), BOX)
            found = await registry.find("box")
        await _works(world, found)

    run(story)


@pytest.mark.parametrize("steps", range(16))
def test_delete_that_is_cut_off_is_finished_or_was_never_begun(run, power_cut, steps):
    """A bucket that was marked when the process died is finished by `recover` (s3 rule 1.3.9)."""

    async def story(world):
        record = await world.bucket()
        world.power.steps_left = steps
        with contextlib.suppress(power_cut):
            await world.delete_bucket(record)
        registry = world.restart_registry()
        await registry.recover(world.clock.now())
        found = await registry.find("box")
        if found is not None:
            assert not found.is_deleting
            await _works(world, found)
            return
        with pytest.raises(NoSuchBucket):
            await world.put(record, b"k", b"late")
        await world.buckets.create_bucket(world.call(), BOX)
        await _works(world, await registry.find("box"))

    run(story)


@pytest.mark.parametrize("steps", range(18))
def test_refused_delete_that_is_cut_off_loses_nothing(run, power_cut, steps):
    """A bucket that is not empty keeps its objects and takes new ones, after whatever crash."""

    async def story(world):
        record = await world.bucket()
        await world.put(record, b"kept", b"bytes")
        world.power.steps_left = steps
        with pytest.raises((power_cut, BucketNotEmpty)):
            await world.delete_bucket(record)
        registry = world.restart_registry()
        await registry.recover(world.clock.now())
        found = await registry.find("box")
        assert found is not None
        assert not found.is_deleting
        assert await world.get(found, b"kept") == b"bytes"
        await _works(world, found)

    run(story)


def test_recover_tells_which_names_it_touched(run, power_cut):
    """An operator wants to know which removals a crash had interrupted."""

    async def story(world):
        empty, full = await world.bucket("empty"), await world.bucket("full")
        await world.put(full, b"k", b"v")
        for record in (empty, full):
            world.power.steps_left = 5  # the name is marked, nothing is closed
            with pytest.raises(power_cut):
                await world.delete_bucket(record)
            world.restart_registry()
        assert await world.registry.recover(world.clock.now()) == ["empty", "full"]
        assert await world.registry.find("empty") is None
        assert not (await world.registry.find("full")).is_deleting
        assert await world.registry.recover(world.clock.now()) == []

    run(story)


def test_one_of_two_concurrent_creators_wins(run, people):
    """Two users create one name at the same time: one owns it, the other is told (s3 rule 1.3.5)."""

    async def story(world):
        outcomes = {}

        async def create(who):
            try:
                await world.buckets.create_bucket(world.call(who=who), BOX)
                outcomes[who.name] = None
            except BucketAlreadyExists as error:
                outcomes[who.name] = error

        ann, ben, _ = people
        async with anyio.create_task_group() as group:
            group.start_soon(create, ann)
            group.start_soon(create, ben)
        winners = [name for name, error in outcomes.items() if error is None]
        assert len(winners) == 1
        record = await world.registry.find("box")
        assert record.owner == next(p for p in people if p.name == winners[0]).canonical_id
        await _works(world, record)

    run(story)


def test_loser_of_a_publication_leaves_no_shard_behind(run, people):
    """The shard that was opened for a name that was taken meanwhile is forgotten again."""

    async def story(world):
        record = await world.bucket()
        other = msgspec.structs.replace(record, bucket_id=b"\x99" * 16)
        assert not await world.registry.publish(other, world.clock.now())
        with pytest.raises(NoSuchBucket):
            await world.plain_catalog.usage(other)
        await _works(world, record)

    run(story)


def test_repeated_create_answers_as_s3_does(run, people):
    """Same owner in us-east-1: 200, with tags or for another region 409; another owner: 409 (s3 rule 1.3.5)."""

    async def story(world):
        ann, ben, root = people
        first = await world.bucket()
        await world.buckets.create_bucket(world.call(who=ann), BOX)
        assert await world.registry.find("box") == first
        for told in ({"tags": (("a", "b"),)}, {"location_constraint": "eu-central-1"}):
            again = CreateBucketInput(BucketName("box"), **told)
            with pytest.raises(BucketAlreadyOwnedByYou):
                await world.buckets.create_bucket(world.call(who=ann), again)
        for who in (ben, root):
            with pytest.raises(BucketAlreadyExists):
                await world.buckets.create_bucket(world.call(who=who), BOX)

    run(story)


def test_create_of_a_name_that_is_being_removed_is_put_off(run, power_cut):
    """Until the old bucket is gone the name is in nobody's hands: OperationAborted, and try again."""

    async def story(world):
        record = await world.bucket()
        world.power.steps_left = 5
        with pytest.raises(power_cut):
            await world.delete_bucket(record)
        world.restart_registry()
        with pytest.raises(OperationAborted):
            await world.buckets.create_bucket(world.call(), BOX)

    run(story)


def test_delete_while_writing_loses_no_acknowledged_object(run):
    """Either the writes are refused or the delete is; never both acknowledged (s3 rule 1.3.9)."""

    async def story(world):
        record = await world.bucket()
        written, outcome = [], []

        async def write(number):
            try:
                await world.put(record, b"k%d" % number, b"bytes")
                written.append(number)
            except NoSuchBucket:
                pass

        async def remove():
            try:
                await world.delete_bucket(record)
                outcome.append("deleted")
            except BucketNotEmpty:
                outcome.append("kept")

        async with anyio.create_task_group() as group:
            for number in range(20):
                group.start_soon(write, number)
                if number == 3:
                    group.start_soon(remove)
        if outcome == ["deleted"]:
            assert written == []
            return
        found = await world.restart_registry().find("box")
        for number in written:
            assert await world.get(found, b"k%d" % number) == b"bytes"
        assert (await world.plain_catalog.usage(found)).objects == len(written)

    run(story)


def test_object_of_a_bucket_of_the_same_name_is_another_one(run):
    """A re-created name is another bucket: nothing of the old one shows (s3 rule 1.3)."""

    async def story(world):
        old = await world.bucket()
        await world.put(old, b"k", b"old")
        await world.delete(old, b"k")
        await world.delete_bucket(old)
        new = await world.bucket()
        assert new.bucket_id != old.bucket_id
        with pytest.raises(NoSuchKey):
            await world.get(new, b"k")
        with pytest.raises(NoSuchBucket):
            await world.get(old, b"k")
        assert await world.plain_catalog.usage(new) == Usage()

    run(story)


class Gate:
    """Something whose nth call of one name waits until it is let through."""

    def __init__(self, inner, name, *, nth=1, holds_answer=False):
        self._inner = inner
        self._name = name
        self._calls_left = nth
        self._holds_answer = holds_answer
        self.reached = anyio.Event()
        self.opened = anyio.Event()

    def __getattr__(self, name):
        method = getattr(self._inner, name)
        if name != self._name:
            return method
        self._calls_left -= 1
        if self._calls_left:
            return method

        async def call(*arguments, **named):
            answer = await method(*arguments, **named) if self._holds_answer else None
            self.reached.set()
            await self.opened.wait()
            if self._holds_answer:
                return answer
            return await method(*arguments, **named)

        return call


def test_late_second_delete_never_takes_a_new_bucket_of_that_name(run):
    """A delete that hung while the name changed hands must not remove its successor."""

    async def story(world):
        old = await world.bucket()
        gate = Gate(world.plain_control, "delete")
        slow = type(world.registry)(gate, world.catalog, world.ids)

        async def remove_slowly():
            await slow.remove(old, world.clock.now())

        async with anyio.create_task_group() as group:
            group.start_soon(remove_slowly)
            await gate.reached.wait()
            await world.registry.remove(old, world.clock.now())
            new = await world.bucket()
            gate.opened.set()
        found = await world.restart_registry().find("box")
        assert found == new
        await _works(world, found)

    run(story)


def test_two_deletes_at_the_same_time_take_the_bucket_once(run):
    """One client is told that it is gone, the other at worst to look again."""

    async def story(world):
        record = await world.bucket()
        outcomes = []

        async def remove():
            try:
                await world.delete_bucket(record)
                outcomes.append("deleted")
            except (NoSuchBucket, OperationAborted):
                outcomes.append("refused")

        async with anyio.create_task_group() as group:
            group.start_soon(remove)
            group.start_soon(remove)
        assert "deleted" in outcomes
        assert await world.registry.find("box") is None
        await _works(world, await world.bucket())

    run(story)


def test_delete_that_finds_objects_cannot_undo_the_fence_of_another(run):
    """One delete found an object, another found none and closed the shards: no write may slip between them.

    The first opens the shards again after the second has closed them. The second must notice when it drops them.
    """

    async def story(world):
        record = await world.bucket()
        await world.put(record, b"k", b"first")
        gate = Gate(world.plain_catalog, "submit_all", nth=2)
        slow = type(world.registry)(world.plain_control, gate, world.ids)
        gate_of_drop = Gate(world.plain_catalog, "submit_all", nth=2)
        quick = type(world.registry)(world.plain_control, gate_of_drop, world.ids)
        outcomes = {}
        ended = {"slow": anyio.Event(), "quick": anyio.Event()}

        async def remove(name, registry):
            try:
                await registry.remove(record, world.clock.now())
                outcomes[name] = "deleted"
            except (BucketNotEmpty, OperationAborted) as error:
                outcomes[name] = type(error).__name__
            ended[name].set()

        async with anyio.create_task_group() as group:
            group.start_soon(remove, "slow", slow)
            await gate.reached.wait()  # it found the object, and is about to open the shards again
            await world.delete(record, b"k")
            group.start_soon(remove, "quick", quick)
            await gate_of_drop.reached.wait()  # it has closed them
            gate.opened.set()
            await ended["slow"].wait()
            await world.put(record, b"k", b"second")
            gate_of_drop.opened.set()
        assert outcomes == {"slow": "BucketNotEmpty", "quick": "OperationAborted"}
        found = await world.restart_registry().find("box")
        assert not found.is_deleting
        assert await world.get(found, b"k") == b"second"

    run(story)


def test_delete_that_failed_can_be_repeated_without_a_restart(run, power_cut):
    """A control store that was away for a moment must not lock a bucket up."""

    async def story(world):
        record = await world.bucket()
        world.power.steps_left = 5
        with pytest.raises(power_cut):
            await world.delete_bucket(record)
        world.power.steps_left = None
        await world.delete_bucket(record)
        assert await world.registry.find("box") is None

    run(story)


def test_change_of_a_bucket_that_is_being_removed_is_put_off(run, power_cut):
    """Tags written over the mark would bring a closed bucket back after a crash."""

    async def story(world):
        record = await world.bucket()
        world.power.steps_left = 5
        with pytest.raises(power_cut):
            await world.delete_bucket(record)
        world.power.steps_left = None
        with pytest.raises(OperationAborted):
            await world.buckets.put_bucket_tagging(
                world.call(record), PutBucketTaggingInput(record.name, (("a", "b"),))
            )
        assert await world.registry.recover(world.clock.now()) == ["box"]

    run(story)


def test_stale_record_is_found_out(run):
    """A cached record of a bucket that was re-created elsewhere is refused and forgotten."""

    async def story(world):
        old = await world.bucket()
        elsewhere = type(world.registry)(world.plain_control, world.catalog, world.ids)
        await elsewhere.remove(old, world.clock.now())
        with pytest.raises(NoSuchBucket):
            await world.registry.change(old, lambda present: present)
        assert await world.registry.find("box") is None
        await elsewhere.publish(
            msgspec.structs.replace(old, bucket_id=b"\x77" * 16), world.clock.now()
        )
        with pytest.raises(NoSuchBucket):
            await world.registry.remove(old, world.clock.now())
        assert (await world.registry.find("box")).bucket_id == b"\x77" * 16

    run(story)


def test_a_record_is_cached_until_any_registry_changes_it(run):
    async def story(world):
        record = await world.bucket()
        elsewhere = type(world.registry)(world.plain_control, world.catalog, world.ids)
        changed = msgspec.structs.replace(record, tags=(("a", "b"),))
        assert await world.registry.find("box") is await world.registry.find("box")
        await elsewhere.change(record, lambda _: changed)
        assert await world.registry.find("box") == changed

    run(story)


def test_changes_at_the_same_time_both_stay(run):
    """Tools set several things of one bucket at once: none may write over another one from what it had read before."""

    async def story(world):
        record = await world.bucket()
        gate = Gate(world.plain_control, "put")
        slow = type(world.registry)(gate, world.catalog, world.ids)

        def tagged(present):
            return msgspec.structs.replace(present, tags=(*present.tags, ("slow", "1")))

        async with anyio.create_task_group() as group:
            group.start_soon(slow.change, record, tagged)
            await gate.reached.wait()
            await world.registry.change(
                record, lambda present: msgspec.structs.replace(present, tags=(("fast", "1"),))
            )
            gate.opened.set()
        expected = (("fast", "1"), ("slow", "1"))
        assert (await world.restart_registry().find("box")).tags == expected
        assert (await slow.find("box")).tags == expected

    run(story)


def test_a_change_gives_up_where_the_bucket_never_rests(run):
    """Somebody who writes all the time must not keep a request for ever."""

    async def story(world):
        record = await world.bucket()

        class Restless:
            def __getattr__(self, name):
                return getattr(world.plain_control, name)

            async def put(self, *_arguments, **_named):
                return None

        restless = type(world.registry)(Restless(), world.catalog, world.ids)
        with pytest.raises(OperationAborted):
            await restless.change(record, lambda present: present)

    run(story)


def test_bucket_that_holds_only_uploads_may_go(run):
    """Open uploads do not keep a bucket; their parts become garbage (s3 rule 1.3.9)."""

    async def story(world):
        record = await world.bucket()
        from objstore.s3.inputs import CreateMultipartUploadInput, NewObject

        await world.uploads.create_multipart_upload(
            world.call(record),
            CreateMultipartUploadInput(record.name, ObjectKey(b"k"), NewObject()),
        )
        await world.buckets.delete_bucket(world.call(record), BucketInput(record.name))
        assert await world.registry.find("box") is None

    run(story)


def test_a_delete_that_was_refused_for_a_moment_leaves_no_mark(run, monkeypatch):
    """The next start would finish it, days later, and take the uploads along that were begun since."""

    async def story(world):
        record = await world.bucket()
        submit_all = world.plain_catalog.submit_all

        async def busy(bucket, make, **fields):
            if make is CloseShard:
                raise SlowDown
            await submit_all(bucket, make, **fields)

        monkeypatch.setattr(world.plain_catalog, "submit_all", busy)
        with pytest.raises(SlowDown):
            await world.delete_bucket(record)
        assert not (await world.restart_registry().find("box")).is_deleting
        assert await world.restart_registry().recover(world.clock.now()) == []

    run(story)


def test_a_bucket_that_was_used_since_is_not_removed_at_the_next_start(run, power_cut):
    """A mark that nobody could take back is no reason to drop parts that were acknowledged."""

    async def story(world):
        record = await world.bucket()
        world.power.steps_left = 4
        with pytest.raises(power_cut):
            await world.delete_bucket(record)
        world.power.steps_left = None
        assert (await world.restart_registry().find("box")).is_deleting
        key = ObjectKey(b"k")
        created = await world.uploads.create_multipart_upload(
            world.call(record), CreateMultipartUploadInput(record.name, key, NewObject())
        )
        registry = world.restart_registry()
        assert await registry.recover(world.clock.now()) == ["box"]
        found = await registry.find("box")
        assert not found.is_deleting
        assert await world.catalog.find_upload(found, key, created.upload_id) is not None

    run(story)


def test_record_of_before_policies_is_read() -> None:
    """Its fields end with the mark of removals; a bucket of then has no policy and is as private as it was."""
    fields = ("box", b"i" * 16, "a" * 64, "1" * 12, 5, "us-east-1", 1, (("a", "b"),), False)
    payload = msgspec.msgpack.encode(fields)
    stored = b"\x01" + xxhash.xxh3_64_digest(b"\x01" + payload) + payload
    record = RecordCodec(BucketRecord, version=1).decode(stored)
    assert record.tags == (("a", "b"),)
    assert (record.policy, record.public_access_block, record.ownership) == (b"", None, "")


def test_late_look_up_brings_no_right_back(run):
    """A reader that was slow must not put the policy of before into the cache, where it would stay."""

    async def story(world):
        record = await world.bucket()
        gate = Gate(world.plain_control, "get", holds_answer=True)
        registry = type(world.registry)(gate, world.catalog, world.ids)
        async with anyio.create_task_group() as group:
            group.start_soon(registry.find, record.name)
            await gate.reached.wait()
            await registry.change(
                record, lambda present: msgspec.structs.replace(present, policy=b"{}")
            )
            gate.opened.set()
        assert (await registry.find(record.name)).policy == b"{}"

    run(story)


def test_buckets_of_an_account_are_looked_for_once_until_something_changes(
    run, people, monkeypatch
):
    """Each write near the quota of an account read all buckets of all others, 90 ms for 20,000, while everybody waited."""
    monkeypatch.setattr("objstore.service.registry.BUCKETS_AT_ONCE", 4)

    async def story(world):
        ann, ben, _ = people
        for number in range(10):
            await world.bucket(f"box{number}", who=ann if number in (3, 7) else ben)
        looks = []
        whole = world.control.list

        async def counted(prefix, **page):
            looks.append(page.get("limit"))
            return await whole(prefix, **page)

        async def owned():
            looks.clear()
            return [bucket.name for bucket in await world.registry.owned_by(ann.canonical_id)]

        monkeypatch.setattr(world.control, "list", counted)
        assert (await owned(), looks) == (["box3", "box7"], [4] * 3)
        assert (await owned(), looks) == (["box3", "box7"], [])
        await world.bucket("new", who=ann)
        assert (await owned(), looks) == (["box3", "box7", "new"], [4] * 3)

    run(story)


def test_nothing_is_kept_of_buckets_that_are_gone(run):
    """A server for tests makes a bucket for each of them, with a name of its own, for as long as it runs."""

    async def story(world):
        for number in range(5):
            await world.delete_bucket(await world.bucket(f"box{number}"))
        assert world.registry._records.entries() == {}

    run(story)
