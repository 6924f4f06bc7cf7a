"""Storage of bucket configurations, in the bucket record and in separate items."""

from __future__ import annotations

import anyio
import msgspec
import pytest
from msgspec.structs import replace

from objstore.cluster.control.store import CLUSTER_KEY, VALUE_BYTES_MAX
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import record_node
from objstore.model import features
from objstore.model.errors import (
    BadRequestError,
    BucketNotEmpty,
    CorruptRecord,
    InvariantError,
    MaxMessageLengthExceeded,
    NoSuchBucket,
    UpgradeIncomplete,
)
from objstore.model.objects import PublicAccessBlock
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.configurations.ownership import OWNERSHIP_CONTROLS
from objstore.s3.configurations.public_access_block import PUBLIC_ACCESS_BLOCK
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.registry import CONFIGURATIONS


class Note(msgspec.Struct, frozen=True, array_like=True):
    text: str


def validate(note, _bucket):
    if note.text == "invalid":
        raise BadRequestError


NOTE = ConfigurationKind(
    subresource="note",
    root="Note",
    parse=lambda root: Note(root.text),
    render=lambda note: note.text,
    missing="",
    validate=validate,
    codec=RecordCodec(Note, version=1),
)


@pytest.fixture(autouse=True)
def feature(monkeypatch):
    table = (*features.FEATURES, features.Feature("notes", 2, ("?note",)))
    monkeypatch.setattr(features, "FEATURES", table)


def service_of(world):
    return ConfigurationService(world.registry, world.control, world.ids)


async def note_of(world):
    """Read through a new service, which has nothing cached."""
    return await service_of(world).read(await world.registry.find("box"), NOTE)


async def items_count(world):
    return len(await world.control.list(CONFIGURATIONS))


def test_concurrent_changes_of_different_kinds_all_take_effect(run):
    """Tools send them at the same time, so each starts from the same bucket record."""

    async def story(world):
        bucket, service = await world.bucket(), service_of(world)
        wanted = [
            (PUBLIC_ACCESS_BLOCK, PublicAccessBlock(block_public_policy=True)),
            (OWNERSHIP_CONTROLS, "BucketOwnerEnforced"),
            (NOTE, Note("text")),
        ]
        async with anyio.create_task_group() as group:
            for kind, value in wanted:
                group.start_soon(service.write, bucket, kind, value, world.clock.now())
        for kind, value in wanted:
            assert await service.read(await world.registry.find("box"), kind) == value
            await service.write(bucket, kind, None, world.clock.now())
            assert await service.read(await world.registry.find("box"), kind) is None
        assert (await world.registry.find("box"), await items_count(world)) == (bucket, 0)

    run(story)


def test_replaced_items_are_deleted_and_a_stale_record_finds_the_new_one(run):
    async def story(world):
        bucket, service = await world.bucket(), service_of(world)
        await service.write(bucket, NOTE, Note("first"), world.clock.now())
        stale = await world.registry.find("box")
        async with anyio.create_task_group() as group:
            for number in range(10):
                group.start_soon(service.write, bucket, NOTE, Note(str(number)), world.clock.now())
        assert await items_count(world) == 1
        assert await service.read(stale, NOTE) == await note_of(world) != Note("first")

    run(story)


def test_items_go_with_the_bucket_and_are_not_inherited(run):
    async def story(world):
        bucket, service = await world.bucket(), service_of(world)
        await service.write(bucket, NOTE, Note("text"), world.clock.now())
        stale = await world.registry.find("box")
        await world.put(bucket)
        with pytest.raises(BucketNotEmpty):
            await world.delete_bucket(bucket)
        assert await note_of(world) == Note("text")
        await world.delete(bucket)
        await world.delete_bucket(bucket)
        await world.bucket()
        for late in (
            service.write(stale, NOTE, Note("late"), world.clock.now()),
            service.read(stale, NOTE),
        ):
            with pytest.raises(NoSuchBucket):
                await late
        assert (await note_of(world), await items_count(world)) == (None, 0)

    run(story)


def test_crash_at_any_step_leaves_the_old_or_the_new_value(run, power_cut):
    async def story(world):
        bucket = await world.bucket()
        for steps in range(100):
            await service_of(world).write(bucket, NOTE, Note("old"), world.clock.now())
            world.power.steps_left = steps
            try:
                await service_of(world).write(bucket, NOTE, Note("new"), world.clock.now())
            except power_cut:
                world.restart_registry()
                assert await note_of(world) in {Note("old"), Note("new")}
            else:
                break
        world.restart_registry()
        assert await note_of(world) == Note("new")
        await world.delete_bucket(bucket)
        assert await items_count(world) == 0

    run(story)


def test_lost_item_is_corruption_and_not_an_unset_configuration(run):
    async def story(world):
        await service_of(world).write(await world.bucket(), NOTE, Note("text"), world.clock.now())
        (item,) = await world.control.list(CONFIGURATIONS)
        await world.control.delete(item.key)
        with pytest.raises(CorruptRecord):
            await note_of(world)

    run(story)


def test_rejected_writes_and_existing_kinds_do_not_raise_the_level(run):
    async def story(world):
        bucket, service = await world.bucket(), service_of(world)
        for kind, text, error in (
            (NOTE, "invalid", BadRequestError),
            (NOTE, "x" * VALUE_BYTES_MAX, MaxMessageLengthExceeded),
            (replace(NOTE, subresource="unlisted"), "text", InvariantError),
        ):
            with pytest.raises(error):
                await service.write(bucket, kind, Note(text), world.clock.now())
        await service.write(bucket, NOTE, None, world.clock.now())
        await service.write(bucket, PUBLIC_ACCESS_BLOCK, PublicAccessBlock(), world.clock.now())
        await world.control.put(CLUSTER_KEY, b"cluster")
        await record_node(world.control, "old", lambda record: replace(record, level=1))
        with pytest.raises(UpgradeIncomplete, match="notes"):
            await service.write(bucket, NOTE, Note("text"), world.clock.now())
        with pytest.raises(UpgradeIncomplete):
            await world.registry.change(bucket, lambda b: replace(b, configurations=(("a", "1"),)))
        assert (await FeatureGate(world.control).level(), await items_count(world)) == (1, 0)

    run(story)
