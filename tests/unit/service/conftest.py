"""The use cases over real parts: a catalogue and a control store in files, drives in memory, bodies through the edge."""

from __future__ import annotations

import contextlib
import random
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import anyio
import pytest

from objstore.api.body import RequestBody
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.encryption.key_service import KeyService
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.model.checksums.algorithms import Checksum, ChecksumType
from objstore.model.instant import Instant
from objstore.model.names import AccountId, BucketName, CanonicalId, DriveId, ObjectKey
from objstore.model.objects import Conditions, Identity, Scheme, Versioning
from objstore.model.trusted_time import TrustedTime
from objstore.observability.metrics import Metrics
from objstore.replication.store import DataStore
from objstore.s3.inputs import (
    BucketInput,
    CreateBucketInput,
    DeleteObjectInput,
    GetObjectInput,
    NewObject,
    PutBucketVersioningInput,
    PutObjectInput,
)
from objstore.s3.objects.checksums import BodyExpectations
from objstore.s3.signature.outcome import RegionPolicy
from objstore.service.buckets.operations import BucketService
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.multipart.operations import MultipartService
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.linking import Linker
from objstore.service.object_data.lost_data import LostData
from objstore.service.object_data.reading import ObjectReader
from objstore.service.object_data.spool import SpoolFile
from objstore.service.objects.attribute_updates import AttributeUpdater
from objstore.service.objects.copying import CopyService, CopySources
from objstore.service.objects.linked_copies import LinkedCopies
from objstore.service.objects.listing import ListingService
from objstore.service.objects.operations import ObjectService
from objstore.service.objects.tagging import TaggingService
from objstore.service.ports import Call, Ids
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.writes_in_flight import WritesInFlight
from objstore.service.registry import BucketRegistry
from objstore.service.writes.locking import LockedBuckets
from objstore.service.writes.merge_rules import MergeRules
from objstore.service.writes.path import WritePath
from tests.kit.fakes.memory_drive import MemoryDrive
from tests.kit.fakes.plain_ring import PlainRing

INLINE_BYTES_MAX = 64
BLOCK_BYTES = 4096
NEW_FIELDS = "system", "user", "tags", "storage_class"


class PatchableBody(RequestBody):
    """A body without slots, so that a test can replace a method."""


class PowerCut(Exception):
    """The process is gone at this point."""


class Power:
    """Ends after a number of steps, and stays away until it is given back."""

    def __init__(self):
        self.steps_left = None

    def use(self):
        if self.steps_left is None:
            return
        if self.steps_left == 0:
            raise PowerCut
        self.steps_left -= 1


class Powered:
    """Passes calls on; the power may end just before a call, or just after it had its effect."""

    def __init__(self, inner, power):
        self._inner = inner
        self._power = power

    @property
    def generation(self):
        return self._inner.generation

    def __getattr__(self, name):
        method = getattr(self._inner, name)

        async def call(*arguments, **named):
            self._power.use()
            result = await method(*arguments, **named)
            self._power.use()
            return result

        return call


class Clock:
    """Stands still until it is moved."""

    def __init__(self):
        self.at = Instant(1_700_000_000_000)

    def now(self):
        return self.at

    def monotonic_s(self):
        return self.at / 1000


def person(name, *, is_root=False):
    return Identity(name, f"key-of-{name}", CanonicalId(name * 8), AccountId("1" * 12), is_root)


ANN, BEN, ROOT = person("ann"), person("ben"), person("root", is_root=True)


def receiver(pieces):
    """Give the messages of a body in these pieces, then a disconnect."""
    messages = [{"type": "http.request", "body": p, "more_body": True} for p in pieces]
    messages.append({"type": "http.request", "body": b"", "more_body": False})
    left = iter(messages)

    async def receive():
        return next(left, {"type": "http.disconnect"})

    return receive


class World:
    """All services over one catalogue, one control store and some drives in memory."""

    def __init__(self, catalog, control, drives, pool, clock, *, scheme, block_bytes):
        self.power = Power()
        self.clock = clock
        self.ids = Ids(random.Random(1).randbytes)  # the same ids in every run
        self.plain_catalog, self.plain_control = catalog, control
        self.catalog = Powered(catalog, self.power)
        self.control = Powered(control, self.power)
        self.drives = drives
        self.damage = []
        self.places = {drive.drive_id: drive for drive in drives}
        """Which drive is where; a test may replace one."""
        self.store = DataStore(
            self.places,
            PlainRing([drive.drive_id for drive in drives], scheme, is_turning=False),
            on_damage=lambda *report: self.damage.append(report),
            block_bytes=block_bytes,
        )
        self.pool = pool
        self.registry = BucketRegistry(self.control, self.catalog, self.ids)
        self.ingest = Ingest(
            self.store, CompressionPolicy(control), SpoolFile(), inline_bytes_max=INLINE_BYTES_MAX
        )
        self.reader = ObjectReader(self.catalog, self.store)
        configurations = ConfigurationService(self.registry, self.control, self.ids)
        self.keys = DataKeys(KeyService(self.control), configurations, Metrics())
        self.sources = CopySources(self.registry, self.catalog, self.reader, pool, self.keys)
        self.buckets = BucketService(*self.bucket_parts(), regions=RegionPolicy(), spread=1)
        self.configurations = configurations
        self.writes = self.write_path(self.catalog)
        self.objects = ObjectService(
            self.catalog, self.writes, self.ingest, self.reader, self.ids, self.keys
        )
        self.linker = Linker(
            self.catalog, self.store, FeatureGate(self.control), self.ids, LostData(self.control)
        )
        links = self.links(self.writes)
        self.copies = CopyService(
            self.catalog, self.writes, self.ingest, self.sources, self.ids, self.keys, links=links
        )
        self.uploads = MultipartService(
            self.catalog,
            self.writes,
            self.ingest,
            self.sources,
            self.ids,
            self.keys,
            links=links,
            features=FeatureGate(self.control),
        )
        self.listings = ListingService(self.catalog)
        self.updater = AttributeUpdater(self.writes, self.ids, FeatureGate(self.control))
        self.tagging = TaggingService(self.catalog, self.updater)
        self.asked = []
        """What callers wanted beyond their target: (bucket, key, version), or (key, version)."""

    def links(self, writes):
        return LinkedCopies(self.catalog, writes, self.linker, self.ids, self.keys, self.ingest)

    def write_path(self, catalog):
        async def trusted_time():
            return TrustedTime(self.clock.now(), self.clock.now())

        quotas = AccountQuotas(
            lambda _: None, self.registry, catalog, WritesInFlight(ask_others=None)
        )
        locks = LockedBuckets(self.ids, trusted_time, Metrics())
        merges = MergeRules(catalog, self.configurations, trusted_time, self.ids)
        return WritePath(catalog, quotas, locks, merges, self.clock)

    def bucket_parts(self):
        configurations = ConfigurationService(self.registry, self.control, self.ids)
        return self.registry, self.catalog, self.ids, configurations

    async def to_copy(self, bucket, key, version_id):
        self.asked.append((bucket.name, key, version_id))

    async def to_touch(self, key, version_id, etag):
        self.asked.append((key, version_id))
        return self

    def to_commit(self, actions, bucket_id, key):
        """Allow every command."""

    def to_use(self, version):
        """Allow every version."""

    def may_read_tags(self, version):
        return True

    async def to_copy_tags(self, source):
        """Allow every copy."""

    def restart_registry(self):
        """Forget what the process knew, as a restart does, and have power again."""
        self.power.steps_left = None
        self.registry = BucketRegistry(self.control, self.catalog, self.ids)
        self.buckets = BucketService(*self.bucket_parts(), regions=RegionPolicy(), spread=1)
        return self.registry

    def call(self, bucket=None, body=None, *, who=ANN):
        return Call(who, self.clock.now(), "request-1", bucket, body, self, "http://store/box")

    def body(self, data=b"", *, pieces=None, size=True, checksum=None, md5=None, trailer=None):
        """Return a body as the edge gives it to a service."""
        announced = len(data) if size is True else size
        value = (
            None
            if checksum is None
            else Checksum(checksum[0], ChecksumType.FULL_OBJECT, checksum[1])
        )
        return PatchableBody(
            receiver([data] if pieces is None else pieces),
            BodyExpectations(
                md5, value, trailer, announced or None if size is not True else announced
            ),
            pool=self.pool,
            payload_sha256=None,
            decoder=None,
            size_bytes_max=2**40,
        )

    async def bucket(self, name="box", *, who=ANN, versioning=None):
        await self.buckets.create_bucket(self.call(who=who), CreateBucketInput(BucketName(name)))
        record = await self.registry.find(name)
        if versioning is not None:
            await self.set_versioning(record, versioning)
        return record

    async def set_versioning(self, bucket, versioning):
        await self.buckets.put_bucket_versioning(
            self.call(bucket), PutBucketVersioningInput(bucket.name, versioning)
        )

    async def put(self, bucket, key=b"k", data=b"", **fields):
        new = NewObject(**{name: fields.pop(name) for name in NEW_FIELDS if name in fields})
        request = PutObjectInput(bucket.name, ObjectKey(key), new, Conditions(**fields))
        return await self.objects.put_object(self.call(bucket, self.body(data)), request)

    async def get(self, bucket, key=b"k", **fields):
        """Return the bytes of a GET."""
        request = GetObjectInput(bucket.name, ObjectKey(key), **fields)
        answer = await self.objects.get_object(self.call(bucket), request)
        if answer.chunks is None:
            return bytes(answer.inline)
        return b"".join([bytes(piece) async for piece in answer.chunks])

    async def delete(self, bucket, key=b"k", version_id=None, **conditions):
        request = DeleteObjectInput(
            bucket.name, ObjectKey(key), version_id, Conditions(**conditions)
        )
        return await self.objects.delete_object(self.call(bucket), request)

    async def delete_bucket(self, bucket):
        await self.buckets.delete_bucket(self.call(bucket), BucketInput(bucket.name))

    def files_count(self):
        """Return how many shard files the drives hold, the trash left out."""
        return sum(len(drive.files) for drive in self.drives)


@contextlib.asynccontextmanager
async def open_world(directory, *, drives_count=1, scheme=None, block_bytes=BLOCK_BYTES):
    clock = Clock()
    drives = [MemoryDrive(DriveId(f"d{number}"), clock) for number in range(drives_count)]
    pool = ThreadPoolExecutor(2)
    async with (
        CatalogStore(directory / "catalog.sqlite", on_fatal=lambda _error: None) as store,
        SqliteControlStore(directory / "control.sqlite", on_fatal=lambda _error: None) as control,
    ):
        world = World(
            SqlCatalog([store]),
            control,
            drives,
            pool,
            clock,
            scheme=scheme or Scheme(1, drives_count - 1),
            block_bytes=block_bytes,
        )
        async with world.store:
            yield world
    pool.shutdown()


@pytest.fixture
def run(tmp_path):
    """Run a story in a fresh world."""

    def run_story(story, **options):
        async def main():
            async with open_world(tmp_path, **options) as world:
                await story(world)

        anyio.run(main)

    return run_story


@pytest.fixture
def run_anew(tmp_path):
    """Run stories, each in a fresh world: for tests with many examples."""

    def run_story(story, **options):
        async def main():
            with tempfile.TemporaryDirectory(dir=tmp_path) as directory:
                async with open_world(Path(directory), **options) as world:
                    await story(world)

        anyio.run(main)

    return run_story


@pytest.fixture
def people():
    """Two users and root."""
    return ANN, BEN, ROOT


@pytest.fixture
def power_cut():
    """What a step raises when the process is gone."""
    return PowerCut


@pytest.fixture(params=list(Versioning), ids=lambda state: state.name.lower())
def versioning(request):
    """Every state of a bucket."""
    return request.param
