"""A simulated site of bucket replication, for use in virtual time.

The state machine, the consumer task, `Delivery` and `SiteWriter` are the product's. This module replaces SQLite, the control
store, the change log job and HTTP. A large version has a size and a transfer time, but no data.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from objstore.bucket_replication.consumer import BucketReplicationConsumer
from objstore.bucket_replication.delivery import DeliveryParts
from objstore.bucket_replication.key_queues import new_slots
from objstore.bucket_replication.sender import SenderParts
from objstore.bucket_replication.site_writer import SiteWriter
from objstore.bucket_replication.transfer import Source
from objstore.jobs.events.change_consumer import ConsumerTask, TaskContext
from objstore.metadata.state_machine import commands
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.merge import find_row
from objstore.metadata.state_machine.records import (
    CHANGE_CODEC,
    VERSION_CODEC,
    VersionRow,
    version_of,
)
from objstore.model.buckets.replication import (
    Progress,
    Replication,
    ReplicationRule,
    bare_version,
    consumer_name,
    progress_of,
    status_of,
)
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import Actor, LogPage
from objstore.model.errors import ObjstoreError
from objstore.model.features import REPLICATION_TRACKING
from objstore.model.instant import Instant
from objstore.model.lifecycle.rules import Filter, FilterForm
from objstore.model.merge import REPLICA_ORIGIN
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.object_lock import LockConfiguration
from objstore.model.objects import ObjectVersion, Versioning
from objstore.outbound.errors import OutboundError
from objstore.runtime.tasks import cancel_and_wait
from objstore.s3.decode.new_object import new_object
from objstore.s3.errors import error_code
from objstore.s3.objects.merge import provenance_of
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry
from objstore.service.object_data.reading import ObjectReader
from objstore.service.writes.new_objects import Merge
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.fakes.memory_state import MemoryState

DESTINATION = "peer/bucket"
BYTES_PER_S = 2**20
_CURSOR = consumer_name(DESTINATION)
_START_MS = 1_800_000_000_000


def prefix_rule(prefix: str) -> ReplicationRule:
    """Return an enabled rule that replicates every kind of change."""
    rule = ReplicationRule(prefix, True, Filter(FilterForm.RULE, prefix), DESTINATION, "")
    return replace(rule, markers=True, deletes=True, replica_changes=True)


_UNUSED: Any = None


class Link:
    """The way from one site to the other. It serves as the writer's uploader and S3 client."""

    remote, bucket = "bucket", None
    source = Source(_UNUSED, ObjectReader(_UNUSED, _UNUSED), _UNUSED)
    """Small versions are inline and not encrypted, so reading them needs no catalog, drive or key."""

    def __init__(self, peer: Site, chance: random.Random) -> None:
        self.client, self._peer, self._chance = self, peer, chance
        self.is_cut = False
        self.loss = 0.0
        """The share of requests that lose their response, or that time out and arrive later."""
        self.rejected: dict[bytes, int] = {}
        """HTTP statuses by key. A 403 fails an entry, and any other its whole request."""
        self.delays_deletions = True

    async def merge_versions(
        self, _: str, entries: Sequence[MergeEntry], size: int = 0
    ) -> list[OutboundError | None]:
        chance = self._chance
        if not self.is_cut:
            await asyncio.sleep(chance.choice((0.01, 0.01, 0.4)) + size / BYTES_PER_S)
        if self.is_cut:
            raise OutboundError("the connection failed", retryable=True)
        for entry in entries:
            if (status := self.rejected.get(entry.key.encode(), 403)) != 403:
                raise OutboundError(f"status {status}", retryable=True, status=status)
        if chance.random() >= self.loss:
            return [self._arrive(entry, size) for entry in entries]
        delay_s = chance.choice((0, 2, 20))
        for entry in entries:
            if delay_s and (self.delays_deletions or entry.kind is not EntryKind.DELETE):
                asyncio.get_running_loop().call_later(delay_s, self._arrive, entry, size)
            else:
                self._arrive(entry, size)
        raise OutboundError("no response", retryable=True)

    async def upload(
        self,
        version: ObjectVersion,
        headers: Mapping[str, str],
        identity: Mapping[str, str],
        _: object,
    ) -> None:
        entry = MergeEntry(EntryKind.OBJECT, version.key.decode(), {**headers, **identity})
        (error,) = await self.merge_versions("", [entry], version.size)
        if error is not None:
            raise error

    def _arrive(self, entry: MergeEntry, size: int) -> OutboundError | None:
        if entry.key.encode() in self.rejected:
            return OutboundError("denied", retryable=False, status=403)
        try:
            self._peer.receive(entry, size)
        except ObjstoreError as error:
            row = error_code(error)
            cause = error.message or row.message
            return OutboundError(cause, retryable=False, status=row.status, code=row.code)
        return None


class Site:
    """One partition of a versioned bucket with object lock. It serves as every dependency of its consumer."""

    link: Link
    task: ConsumerTask

    def __init__(self, number: int, skew_ms: int = 0) -> None:
        self.record, self.state = bucket_record(number), MemoryState()
        self.kit = CommandKit(self.record.bucket_id)
        self.op = self.kit.next_id
        self.replication = Replication("", ())
        self.has_old_node = False
        self.deleted: set[tuple[bytes, str]] = set()
        self.returned: set[tuple[bytes, str]] = set()
        """The versions that came back after this site had deleted them."""
        self._time, self._epoch_ms = asyncio.get_running_loop().time, _START_MS + skew_ms
        self._running: list[asyncio.Task[None]] = []
        self.run(commands.OpenShard)
        self.run(commands.SetVersioning, versioning=Versioning.ENABLED)
        self.bucket: Any = self.state.bucket(self.record.bucket_id)

    def run(self, kind: type[commands.Command], **fields: Any) -> Any:
        result = apply(self.state, self.kit.make(kind, at=self.now(), **fields))
        if self._running:
            self.task.wake.set()
        return result

    def put(self, key: bytes, size: int = 0, **fields: Any) -> tuple[bytes, str]:
        version = self.kit.version(key, size=size, **fields)
        return key, self.run(commands.PutVersion, version=version).version_id

    def delete(self, key: bytes, version_id: str, **fields: Any) -> None:
        fields |= {"key": key, "version_id": version_id, "trusted_at": self.now()}
        if self.run(commands.DeleteVersion, **fields).found:
            self.deleted.add((key, version_id))

    def receive(self, entry: MergeEntry, size: int) -> None:
        provenance, new = provenance_of(entry.headers), new_object(entry.headers)
        assert provenance is not None
        name = ObjectKey(entry.key.encode()), provenance.version_id
        if entry.kind is EntryKind.DELETE:
            self.delete(*name, actor=Actor(origin=REPLICA_ORIGIN))
            return
        version = replace(
            bare_version(*name),
            is_delete_marker=entry.kind is EntryKind.MARKER,
            size=size,
            tags=new.tags,
            lock=new.lock,
        )
        self.run(
            commands.MergeVersion,
            version=Merge(provenance, entry.stamps).applied_to(version),
            is_update=entry.kind is EntryKind.UPDATE,
            trusted_at=self.now(),
            bypass_governance=True,
        )
        self.returned |= self.deleted & {name}

    def configure(self, **changes: Any) -> None:
        self.replication = replace(self.replication, **changes)
        self.record = replace(self.record, settings_revision=self.record.settings_revision + 1)
        settings = BucketSettings(
            self.record.settings_revision,
            lock=LockConfiguration(),
            consumers=tuple(map(consumer_name, self.replication.by_destination)),
            replication=self.replication,
            tracks_replication=not self.has_old_node,
        )
        self.run(commands.ApplySettings, settings=settings)

    def save(self, *, bytes_max: int = 2**30) -> None:
        """Save the cursor and trim the log, as the change log job does."""
        cursors = {_CURSOR: self.task.cursor}
        self.run(
            commands.AdvanceLog, cursors=cursors, now=self.now(), age_s=2**30, bytes_max=bytes_max
        )

    async def start(self) -> None:
        """Start from the saved cursor, after ending a running consumer as a crash would."""
        await self.stop()
        site: Any = self
        self._writer = SiteWriter(site.link, asyncio.Semaphore(16))
        consumer = BucketReplicationConsumer(site)
        sending = SenderParts(site, site, site, site, site, site, Counter())
        consumer._opened = DeliveryParts(sending, site, defaultdict(new_slots))
        context = TaskContext(site, self._find_bucket, lambda: None, lambda *_: None)
        self.task = ConsumerTask(consumer, _CURSOR, await self.local_changes(0, 0, 0, 0), context)
        self._running = [asyncio.get_running_loop().create_task(self.task.run())]

    async def stop(self) -> None:
        await cancel_and_wait(self._running)

    @property
    def progress(self) -> Progress:
        return progress_of(self.task.cursor.state)

    @property
    def is_idle(self) -> bool:
        progress = self.progress
        has_work = progress.scan or progress.failures or progress.unlisted
        return not has_work and self.task.cursor.position == self.bucket.log.end

    @property
    def tombstones(self) -> Mapping[tuple[bytes, str], Any]:
        return self.state.tombstones.get(self.bucket.number, {})

    def rows(self) -> list[VersionRow]:
        rows = [row for of_key in self.state.versions.values() for row in of_key]
        return sorted([*rows, *self.state.objects.values()], key=lambda r: (r.key, -r.sequence))

    def find(self, name: Any) -> Any:
        row = find_row(self.state, self.bucket, *name)
        return row and version_of(row)

    def status(self, name: tuple[bytes, str]) -> str | None:
        return status_of(self.find(name), self.replication, {_CURSOR: self.task.cursor})

    # --- the consumer's dependencies

    def now(self) -> Instant:
        return Instant(self._epoch_ms + round(self._time() * 1000))

    async def _find_bucket(self, *_: object) -> Any:
        return self.record

    async def read(self, *_: object) -> Replication:
        return self.replication

    async def writer(self, *_: object) -> SiteWriter:
        return self._writer

    async def level(self) -> int:
        return REPLICATION_TRACKING.level - self.has_old_node

    async def submit_to(self, _: object, command: commands.Command) -> None:
        await asyncio.sleep(0.01)
        apply(self.state, command)

    async def local_changes(self, _: object, __: object, after: int, limit: int) -> LogPage:
        rows = [r for r in self.state.changes.get(self.bucket.number, ()) if r.number > after]
        changes, log = [CHANGE_CODEC.decode(row.record) for row in rows[:limit]], self.bucket.log
        return LogPage(
            self.record.bucket_id, PartitionId(0), log.state, log.end, 0, Instant(0), changes
        )

    async def local_versions(self, _: object, __: object, names: Any) -> Any:
        return [self.find(name) for name in names]

    async def local_version_names(self, _: object, __: object, after: Any, limit: int) -> Any:
        start = (b"", 0) if after is None else (after[0], -after[1])
        rows = [row for row in self.rows() if (row.key, -row.sequence) > start]
        return [(row.key, row.version_id, row.sequence) for row in rows[:limit]]

    async def local_tombstones(self, _: object, __: object, names: Any) -> Any:
        return [row and VERSION_CODEC.decode(row.record) for row in map(self.tombstones.get, names)]

    async def local_tombstone_names(self, _: object, __: object, after: Any, limit: int) -> Any:
        return sorted(name for name in self.tombstones if name > after)[:limit]
