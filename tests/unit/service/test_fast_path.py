"""Objects without waiting: the same records as the usual way makes and finds, or nothing."""

from __future__ import annotations

import hashlib

import msgspec
import pytest

from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion, SystemMetadata, Versioning
from objstore.s3.inputs import GetObjectInput, NewObject, PutObjectInput
from objstore.service import fast_path
from objstore.service.fast_path import ALLOWED_FIELDS, BODY_BYTES_MAX, FastObjectService

NEW = NewObject(SystemMetadata(content_type="text/plain"), (("a", "b"),), (("t", "1"),))

FULL_PIPELINE_FIELDS = {
    BucketRecord: {"configurations", "spread", "settings_revision", "settings_applied"},
    NewObject: {"lock", "encryption", "sse"},
    ObjectVersion: {"lock", "encryption"},
}
"""Fields that are deliberately missing from the fast path's allowlist."""


def at_once(world):
    return FastObjectService(
        world.plain_catalog, world.store, world.ids, inline_bytes_max=10 * BODY_BYTES_MAX
    )


@pytest.mark.parametrize("size", [0, 5, 2047, 2048, 5000, 9000])
@pytest.mark.parametrize("versioning", [None, Versioning.ENABLED])
def test_both_ways_store_the_same(run, size, versioning):
    """Twin: but for ids and order, nobody can tell from a record which way it was written."""

    async def story(world):
        bucket = await world.bucket(versioning=versioning)
        data = bytes(range(256)) * 40
        data = data[:size]
        request = PutObjectInput(bucket.name, ObjectKey(b"usual"), NEW)
        await world.objects.put_object(world.call(bucket, world.body(data)), request)
        sha256 = hashlib.sha256(data).hexdigest().encode()
        proposed = at_once(world).put(
            bucket, ObjectKey(b"short"), NEW, data, sha256=sha256, at=world.clock.now()
        )
        assert proposed is not None
        await proposed[1]
        usual, short = [
            (await world.plain_catalog.find(bucket, ObjectKey(key))).version
            for key in (b"usual", b"short")
        ]
        alike = msgspec.structs.replace(
            short,
            key=usual.key,
            version_id=usual.version_id,
            sequence=usual.sequence,
            body=usual.body,
        )
        assert alike == usual
        assert short.body.data == data
        assert short.sequence > usual.sequence

    run(story)


def test_wrong_hash_is_not_proposed(run):
    """Bytes that were not signed never reach the catalogue (s3 rule 2.2.10)."""

    async def story(world):
        bucket = await world.bucket()
        key = ObjectKey(b"k")
        put = at_once(world).put(bucket, key, NEW, b"x", sha256=b"0" * 64, at=world.clock.now())
        assert put is None
        assert (await world.plain_catalog.find(bucket, key)).version is None

    run(story)


def test_both_ways_find_the_same(run):
    """Twin: the head of a whole object is what GetObject says; what is not there is left to GetObject."""

    async def story(world):
        bucket = await world.bucket(versioning=Versioning.ENABLED)
        await world.put(bucket, b"k", b"bytes")
        key, now = ObjectKey(b"k"), world.clock.now()
        for wants_checksum in (False, True):
            request = GetObjectInput(bucket.name, key, wants_checksum=wants_checksum)
            usual = await world.objects.head_object(world.call(bucket), request)
            assert at_once(world).find(bucket, key, wants_checksum=wants_checksum, now=now) == usual
        early = Instant(now - 1)
        assert at_once(world).find(bucket, key, wants_checksum=False, now=early) is None
        await world.delete(bucket, b"k")
        assert at_once(world).find(bucket, key, wants_checksum=False, now=now) is None
        assert (
            at_once(world).find(bucket, ObjectKey(b"never"), wants_checksum=False, now=now) is None
        )

    run(story)


def test_content_never_waits(run):
    """Bytes in the catalogue are at hand; these drives have none without a wait, so that GetObject has to answer."""

    async def story(world):
        bucket, now = await world.bucket(), world.clock.now()
        for size, is_at_hand in ((0, True), (5, True), (100_000, False)):
            key, data = b"%d" % size, bytes(size)
            await world.put(bucket, key, data)
            found = at_once(world).find(bucket, ObjectKey(key), wants_checksum=False, now=now)
            assert at_once(world).content(found.version) == (data if is_at_hand else None)
        await world.put(bucket, b"k", b"bytes")
        found = at_once(world).find(bucket, ObjectKey(b"k"), wants_checksum=False, now=now)
        longer = msgspec.structs.replace(found.version, size=6)
        assert at_once(world).content(longer) is None, "GetObject says what is wrong with it"

    run(story)


@pytest.mark.parametrize("kind", ALLOWED_FIELDS)
def test_every_field_has_a_fast_path_decision(kind):
    """Add a new field to `FULL_PIPELINE_FIELDS`, or to `ALLOWED_FIELDS` once the fast path implements it."""
    decided = [*ALLOWED_FIELDS[kind], *FULL_PIPELINE_FIELDS[kind]]
    assert sorted(decided) == sorted(kind.__struct_fields__)


@pytest.mark.parametrize(
    ("kind", "check", "reads", "writes"),
    [
        (BucketRecord, "_is_plain_bucket", False, False),
        (NewObject, "_is_plain_request", True, False),
        (ObjectVersion, "_is_plain_version", False, True),
    ],
)
def test_field_outside_the_allowlist_takes_the_full_pipeline(
    run, monkeypatch, kind, check, reads, writes
):
    """`tags` stands in for a new field."""
    monkeypatch.setitem(ALLOWED_FIELDS, kind, ALLOWED_FIELDS[kind] - {"tags"})
    monkeypatch.setattr(fast_path, check, fast_path._allowlist_check(kind))

    async def story(world):
        service, now, plain = at_once(world), world.clock.now(), await world.bucket()
        for tags, expected in (((), (True, True)), (NEW.tags, (reads, writes))):
            bucket = msgspec.structs.replace(plain, tags=tags)
            await world.put(bucket, b"k", tags=tags)
            found = service.find(bucket, b"k", wants_checksum=False, now=now + 1000)
            put = service.put(bucket, b"k", NewObject(tags=tags), b"", sha256=b"", at=now)
            if put is not None:
                await put[1]
            assert (found is not None, put is not None) == expected

    run(story)
