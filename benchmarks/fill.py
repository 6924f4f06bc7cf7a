"""Bulk loader: adds millions of small objects to a bucket of a stopped store, by writing its catalog files directly.

    python -m benchmarks.fill --bucket large --rows 10000000 DIR...

List every directory of the store, or of all nodes of a cluster. The bucket must be empty and unversioned, and have no rules. The
catalogs are written without a journal, so an interrupted fill destroys the store. Use it only for stores that you can discard.

The keys are hashes, as those of many applications are, so neighbouring rows lie far apart in the file. `--ascending` makes
listings and scans about 70 times cheaper on a hard disk, which flatters every measurement of them.

Worker processes encode batches of rows with the product's codecs, as small in-memory databases. SQLite then copies each batch
into every replica without calling Python for each row.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from hashlib import md5
from itertools import repeat
from multiprocessing import get_context
from pathlib import Path

import apsw
from msgspec import Raw, msgpack
from msgspec.structs import replace
from xxhash import xxh3_64_digest, xxh3_128_hexdigest

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.drive_records import slot_of
from objstore.integrity.store_reader import StoreLayout, _decode
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_writer
from objstore.metadata.state_machine.records import EXTENT_CODEC, VERSION_CODEC
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.objects import (
    BucketRecord,
    Extent,
    ExtentBody,
    InlineBody,
    Misplaced,
    ObjectVersion,
    Scheme,
    SystemMetadata,
)
from objstore.model.versioned import verified_payload
from objstore.operating_system.clock import SystemClock
from objstore.replication.locations import located
from objstore.service.registry import _CODEC as BUCKET_CODEC
from objstore.storage.format import NewShard, ShardHeader, ShardId, encode_prefix
from objstore.storage.layout import read_identity, shard_path

PREFIX = "filled/"
FOLDERS = 256
OBJECT_BYTES = 64
BATCH_ROWS = 20_000
AGE_MS = 3 * 86_400_000
"""The objects are old enough for the sweep, and for a lifecycle rule of one day."""
BLOCK_BYTES = 4 * 2**20

_BATCH = "CREATE TABLE new (number INTEGER PRIMARY KEY, partition, key, at, size, etag, record, digest, data, data_id, extent)"
_MINE = "FROM batch.new CROSS JOIN mine USING (partition)"
_COPY = f"""
BEGIN;
INSERT INTO inline (id, digest, data) SELECT :inline + number, digest, data {_MINE} WHERE data NOT NULL;
INSERT INTO objects (shard, key, sequence, version_id, is_delete_marker, last_modified, size, etag, storage_class, owner,
                     inline_id, record)
    SELECT shard, key, :sequence + number, 'null', 0, at, size, etag, 'STANDARD', :owner,
           iif(data NOT NULL, :inline + number, NULL), record {_MINE};
INSERT INTO repair (partition, data_id, part, since, bucket_id, key, version_id, record)
    SELECT partition, data_id, 0, at, :bucket, key, 'null', extent {_MINE} WHERE extent NOT NULL;
UPDATE shards SET objects = objects + added, versions = versions + added, size_bytes = size_bytes + added_bytes
    FROM batch.counts WHERE bucket_id = :bucket AND shards.partition = counts.partition;
COMMIT
"""


class FillError(Exception):
    """The store cannot be filled. Nothing was changed."""


@dataclass(frozen=True)
class Contents:
    """The objects to add. They are inline unless `shard_every` selects them."""

    rows: int
    shard_every: int = 0
    """Every n-th object is stored in shard files; 0 for none."""
    offline: Path | None = None
    """A directory that missed all shard writes, so that these objects are in the repair queue."""
    files_below: int = sys.maxsize
    """Objects from this number on get no shard files. They are unreadable, and `check` reports them."""
    inline_bytes: int = OBJECT_BYTES
    shard_bytes: int = OBJECT_BYTES
    """The size of the objects in shard files."""
    is_ascending: bool = False

    def has_shards(self, number: int) -> bool:
        return bool(self.shard_every) and number % self.shard_every == 0

    def size_of(self, number: int) -> int:
        return self.shard_bytes if self.has_shards(number) else self.inline_bytes


@dataclass(frozen=True)
class _Plan:
    """The input of the worker processes."""

    contents: Contents
    directories: Sequence[Path]
    bucket: BucketRecord
    first_sequence: int
    first_ms: int


def folder_of(number: int) -> str:
    return f"{PREFIX}{number % FOLDERS:02x}/"


def key_of(number: int, *, is_ascending: bool = False) -> bytes:
    if is_ascending:
        return f"{PREFIX}{number:035d}".encode()
    return (folder_of(number) + xxh3_128_hexdigest(b"%d" % number)).encode()


def body_of(number: int, size: int = OBJECT_BYTES) -> bytes:
    return (b"%016d" % number * (size // 16 + 1))[:size]


def _open_control(directory: Path) -> tuple[ControlReader, Path]:
    for path in (directory / "cluster" / "control.sqlite", directory / "control.sqlite"):
        if path.exists():
            return ControlReader(path), path
    raise FillError(f"{directory} is not the first directory of a store")


class _ShardWriter:
    """Places the shards of objects by the store's data ring, and writes their files."""

    def __init__(self, plan: _Plan) -> None:
        reader, path = _open_control(plan.directories[0])
        with closing(reader):
            layout: StoreLayout = _decode(reader, path)
        self._contents, self._rings = plan.contents, layout.data
        self._paths = {
            slot_of(layout.records[read_identity(each).drive_id]): each for each in plan.directories
        }
        data_drives = sum(not is_catalog_drive(slot) for slot in self._paths)
        self._scheme = Scheme(1, min(3, data_drives) - 1)

    def store(self, number: int, at: int, data: bytes) -> Extent:
        data_id = at.to_bytes(6) + number.to_bytes(5) + xxh3_64_digest(data)[:5]
        ring = self._rings.current.version
        extent = Extent(data_id, 0, len(data), BLOCK_BYTES, self._scheme, ring)
        for index, slot in enumerate(located(self._rings, extent, 0)):
            directory = self._paths[slot]
            if directory == self._contents.offline:
                extent = replace(extent, misplaced=(Misplaced(0, index, None),))
            elif number < self._contents.files_below:
                shard = ShardId(data_id, 0, 0, index)
                header = ShardHeader(shard, self._scheme, len(data), len(data))
                content = encode_prefix(NewShard(header, data)) + data
                shard_path(directory, shard).write_bytes(content)
        return extent


def _record_encoder(owner: str) -> Callable[[bytes, int, int, str, object, int], bytes]:
    """Return a faster `VERSION_CODEC.encode`, which replaces the varying fields in a record of that codec."""
    system = SystemMetadata("application/octet-stream")
    model = ObjectVersion(b"", "null", 0, owner, size=OBJECT_BYTES, system=system)
    record, encode = VERSION_CODEC.encode(model), msgpack.Encoder().encode
    version, fields = record[:1], msgpack.decode(verified_payload(record), type=list[Raw])
    varying = ("key", "last_modified", "size", "etag", "body", "sequence")
    a, b, c, d, e, f = map(ObjectVersion.__struct_fields__.index, varying)

    def encode_record(*values: object) -> bytes:
        fields[a], fields[b], fields[c], fields[d], fields[e], fields[f] = values
        payload = encode(fields)
        return version + xxh3_64_digest(version + payload) + payload

    return encode_record


def _rows(plan: _Plan, numbers: range) -> Iterator[tuple[object, ...]]:
    bucket_id, spread, contents = plan.bucket.bucket_id, plan.bucket.spread, plan.contents
    shards = _ShardWriter(plan) if contents.shard_every else None
    encode, inline = _record_encoder(plan.bucket.owner), InlineBody()
    partition = partition_of(bucket_id, spread, key_of(0))
    for number in numbers:
        key, size = key_of(number, is_ascending=contents.is_ascending), contents.size_of(number)
        data, at = body_of(number, size), plan.first_ms + number // 10
        etag, sequence = md5(data).hexdigest(), plan.first_sequence + number
        if spread > 1:
            partition = partition_of(bucket_id, spread, key)
        row = number, partition, key, at, size, etag
        if shards and contents.has_shards(number):
            extent = shards.store(number, at, data)
            queued = EXTENT_CODEC.encode(extent) if extent.misplaced else None
            record = encode(key, at, size, etag, ExtentBody(extent), sequence)
            yield *row, record, None, None, extent.data_id, queued
        else:
            record = encode(key, at, size, etag, inline, sequence)
            yield *row, record, xxh3_64_digest(data), data, None, None


def _encode_batch(plan: _Plan, numbers: range) -> bytes:
    with closing(apsw.Connection(":memory:")) as batch:
        with batch:
            batch.execute(_BATCH)
            batch.executemany(
                "INSERT INTO new VALUES (?,?,?,?,?,?,?,?,?,?,?)", _rows(plan, numbers)
            )
            batch.execute(
                "CREATE TABLE counts AS SELECT partition, count(*) AS added, sum(size) AS added_bytes FROM new GROUP BY 1"
            )
        return batch.serialize("main")


def _batches(plan: _Plan) -> Iterator[bytes]:
    """Yield the batches in order. Only a few are encoded ahead, which bounds the memory."""
    workers, numbers = min(4, os.cpu_count() or 1), range(plan.contents.rows)
    if len(numbers) <= BATCH_ROWS:
        yield _encode_batch(plan, numbers)
        return
    pending: deque[Future[bytes]] = deque()
    with ProcessPoolExecutor(workers, get_context("spawn")) as pool:
        for start in numbers[::BATCH_ROWS]:
            pending.append(pool.submit(_encode_batch, plan, numbers[start : start + BATCH_ROWS]))
            if len(pending) > 2 * workers:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()


class _CatalogFile:
    """One catalog file, which takes the rows of the partitions that it has a replica of."""

    def __init__(self, path: Path, bucket: BucketRecord) -> None:
        self._path, self._bucket = path, bucket
        self._db = db = open_catalog_writer(path)
        self._is_replicated = db.table_exists("main", "replicas")
        self._first_inline = db.execute("SELECT coalesce(max(id), 0) + 1 FROM inline").get
        found = db.execute(
            "SELECT partition, number, applied, next_sequence, versions FROM shards "
            "JOIN partitions USING (partition) WHERE bucket_id = ? AND partition >= 0",
            (bucket.bucket_id,),
        ).fetchall()
        self._numbers = {row[0]: row[1] for row in found}
        self.applied = {row[0]: row[2] for row in found}
        self.next_sequence = max((row[3] for row in found), default=0)
        self._versions = sum(row[4] for row in found)

    def validate(self) -> None:
        if self._versions:
            raise FillError("the bucket is not empty")
        if self._is_replicated:
            held = {row[0] for row in self._db.execute("SELECT partition FROM replicas")}
            used = partitions_of(self._bucket.bucket_id, self._bucket.spread)
            if held.intersection(used) - self._numbers.keys():
                raise FillError(f"{self._path} lacks the bucket: run the store for a few seconds")

    def begin(self) -> None:
        for name, value in (("journal_mode", "OFF"), ("synchronous", 0), ("cache_size", -65_536)):
            self._db.pragma(name, value)
        self._db.execute("ATTACH ':memory:' AS batch")
        self._db.execute("CREATE TEMP TABLE mine (partition INTEGER PRIMARY KEY, shard)")
        self._db.executemany("INSERT INTO mine VALUES (?,?)", self._numbers.items())

    def add(self, batch: bytes, plan: _Plan) -> None:
        self._db.deserialize("batch", batch)
        values = {
            "inline": self._first_inline,
            "sequence": plan.first_sequence,
            "owner": self._bucket.owner,
            "bucket": self._bucket.bucket_id,
        }
        self._db.execute(_COPY, values)

    def finish(self, next_sequence: int, applied: dict[int, int]) -> None:
        """Also compact the log. A new replica that replayed it from the start would lack the added rows."""
        with self._db:
            for partition in self._numbers:
                self._db.execute(
                    "UPDATE partitions SET next_sequence = ? WHERE partition = ?",
                    (next_sequence, partition),
                )
                log = ReplicaLog(self._db)
                while self._is_replicated and log.compact(partition, applied[partition]):
                    continue
        self._db.pragma("journal_mode", "WAL", schema="main")

    def close(self) -> None:
        self._db.close()


def _read_bucket(directory: Path, name: str) -> BucketRecord:
    with closing(_open_control(directory)[0]) as reader:
        item = reader.get(f"buckets/{name}")
    if item is None:
        raise FillError(f"there is no bucket {name}")
    return BUCKET_CODEC.decode(item.value)


def fill(directories: Sequence[Path], bucket_name: str, contents: Contents) -> None:
    """Add objects with the keys `key_of(0)`, `key_of(1)` and so on. Raises `FillError`."""
    bucket = _read_bucket(directories[0], bucket_name)
    paths = [path for each in directories if (path := each / CATALOG_FILE_NAME).exists()]
    with ExitStack() as stack:
        files = [stack.enter_context(closing(_CatalogFile(path, bucket))) for path in paths]
        applied: dict[int, int] = {}
        for file in files:
            file.validate()
            for partition, index in file.applied.items():
                applied[partition] = min(index, applied.get(partition, index))
        if len(applied) != bucket.spread:
            raise FillError("some partitions of the bucket are missing: list all directories")
        sequence = max(file.next_sequence for file in files)
        plan = _Plan(contents, directories, bucket, sequence, SystemClock().now() - AGE_MS)
        for file in files:
            file.begin()
        writers = stack.enter_context(ThreadPoolExecutor(len(files)))
        for batch in _batches(plan):
            list(writers.map(_CatalogFile.add, files, repeat(batch), repeat(plan)))
        for file in files:
            file.finish(sequence + contents.rows, applied)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("directories", nargs="+", type=Path, metavar="DIR")
    add("--bucket", required=True)
    add("--rows", type=int, required=True)
    add("--shard-every", type=int, default=0, metavar="N", help="store every N-th object in shard files")  # fmt: skip
    add("--offline", type=Path, metavar="DIR", help="queue this directory's shards for repair")
    add("--ascending", action="store_true", help="write the keys in their order, instead of hashes")
    options = parser.parse_args()
    if options.rows < 1 or options.shard_every < 0:
        parser.error("--rows must be positive, and --shard-every must not be negative")
    if options.offline not in (None, *options.directories):
        parser.error("--offline must be one of the directories")
    started_s = time.monotonic()
    contents = Contents(
        options.rows, options.shard_every, options.offline, is_ascending=options.ascending
    )
    try:
        fill(options.directories, options.bucket, contents)
    except FillError as error:
        parser.error(str(error))
    print(f"added {options.rows:,} objects in {time.monotonic() - started_s:.1f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
