"""Every catalog command and query, and the scrub's row access, on a filled store."""

from __future__ import annotations

import asyncio
from contextlib import closing
from functools import partial

from msgspec.structs import replace

from objstore.integrity.scrub import calls, files, rows
from objstore.metadata.sqlite import superseded_damage as superseded
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.row_verifier import TABLES
from objstore.metadata.state_machine import commands as c
from objstore.metadata.state_machine.due import REDUCED, VERSION
from objstore.model.changes import FROM_END
from objstore.model.charges import SourceAddress
from objstore.model.encryption import Encryption, EncryptionMode, WrappedKey
from objstore.model.names import NULL_VERSION
from objstore.model.objects import InlineBody, PartRun, PartsBody, Versioning
from objstore.model.restore_window import RETIRED
from objstore.model.stored_form import Compression
from objstore.service.snapshots.registry import view_of
from tests.cost.filled_store import HOT, LONG_METADATA, PARTITION, FilledStore, key
from tests.cost.meter import Meter
from tests.model.clock import DAY, now_ms

LIMIT = 50
_PREFIXES = (b"", b"changed/", b"new/", b"z", RETIRED)
_WRAPPED = Encryption(EncryptionMode.S3, WrappedKey("", 1, b"old"))


def measure_queries(meter: Meter, store: FilledStore) -> None:
    for name, label, query in _queries(store):
        call = partial(query, getattr(store.catalog, name))
        store.run(meter.run(f"query {name} {label}", call))
    with closing(CatalogReader(store.file)) as reader, meter.measuring("cuts of a spread bucket"):
        bucket = store.bucket("plain")
        (snapshot,) = reader.snapshots(reader.bucket(bucket.bucket_id, PARTITION).number)
        reader.cuts(bucket.bucket_id, [PARTITION, PARTITION], snapshot.id)


def _queries(store: FilledStore):
    """Yield the name of a catalog method, a label, and a function that calls the method."""
    for name in ("versioned", "plain", "emptied"):
        bucket = store.bucket(name)
        yield from _of_bucket(store, name, bucket)
        yield from _listings(name, bucket)
        for number, (_, row) in enumerate(store.run(store.catalog.snapshots(bucket))):
            view = view_of(bucket, row.id)
            yield from _listings(f"{name}@{number}", view)
            yield _call(
                "list_changed", f"{name}@{number}", view, prefix=b"", after=b"", limit=LIMIT
            )
            for one in (HOT, key("changed", 9), key("unchanged", 9), key("kept", 9)):
                yield _call("find", f"{name}@{number} {one}", view, one)
    bucket = store.bucket("emptied")
    page = store.catalog.list_uploads(bucket, prefix=b"", delimiter=b"", after=(b"", None), limit=9)
    upload = store.run(page).uploads[-1]
    yield _call("find_upload", "", bucket, upload.key, upload.upload_id)
    yield _call("find_parts", "", bucket, upload.key, upload.upload_id, [1])
    yield _call("list_parts", "", bucket, upload.key, upload.upload_id, after=0, limit=LIMIT)
    yield _call("garbage", "", before_ms=2**50, limit=LIMIT)
    yield _call("repairs", "", limit=LIMIT)
    yield _call("change_logs", "")
    for lane, days in ((0, 0), (0, 9), (1, 9)):
        yield _call("due", f"{lane} {days}", lane=lane, until=now_ms() + days * DAY, limit=LIMIT)
    for name in ("extents", "readable", "references"):
        yield name, "", _walk


def _call(name, label, *arguments, **options):
    return name, label, lambda method: method(*arguments, **options)


async def _walk(method) -> None:
    _, position = await method(PARTITION, None, limit=LIMIT)
    while position is not None:
        await asyncio.sleep(0)
        _, position = await method(PARTITION, position, limit=LIMIT)


def _of_bucket(store, label, bucket):
    middle = store.written[HOT][store.size // 2]
    names = [(HOT, middle.version_id), (key("changed", 9), NULL_VERSION)]
    place = bucket.bucket_id, PARTITION
    for name in ("usage", "partition_states", "versioning", "snapshots"):
        yield _call(name, label, bucket)
    yield _call("size_samples", label, bucket, LIMIT)
    yield _call("find", f"{label} current", bucket, HOT)
    yield _call("find", f"{label} head", bucket, HOT, with_data=False)
    yield _call("find", f"{label} deleted", bucket, key("changed", 9))
    yield _call("find", f"{label} noncurrent", bucket, HOT, middle.version_id)
    for start, after in (("start", 0), ("middle", store.size), ("end", FROM_END)):
        yield _call("changes", f"{label} {start}", bucket, {PARTITION: after}, LIMIT)
    yield _call("local_changes", label, *place, store.size, LIMIT)
    yield _call("local_versions", label, *place, names)
    yield _call("local_version_names", label, *place, (HOT, middle.sequence), LIMIT)
    yield _call("local_tombstones", label, *place, names)
    yield _call(
        "local_tombstone_names", label, *place, (key("changed", store.size // 2), ""), LIMIT
    )
    options = {"prefix": b"", "delimiter": b"", "limit": LIMIT, "with_arrivals": True}
    yield _call("list_versions", f"{label} in a key", bucket, after=names[0], **options)


def _listings(label, bucket):
    for prefix in _PREFIXES:
        for delimiter in (b"", b"/"):
            options = {"prefix": prefix, "delimiter": delimiter, "limit": LIMIT}
            case = f"{label} {prefix} {delimiter}"
            yield _call("list_current", case, bucket, after=b"", **options)
            yield _call("list_versions", case, bucket, after=(b"", None), **options)
            yield _call("list_uploads", case, bucket, after=(b"", None), **options)


def _origin(query, connection, terms):
    return superseded._first_origin(connection, query, terms)


def measure_scrub(meter: Meter, store: FilledStore) -> None:
    """Verify the first two slices of every table, and copy a row onto itself as a repair would."""

    def read(function, argument):
        with closing(open_catalog_reader(store.file)) as connection:
            found = function(connection, argument)
        meter.pause()
        return found

    owners = {name: store.kits[name].bucket_id for name in ("versioned", "plain", "emptied")}
    for name, owner in (owners | {"the partition": b"\xff" * 17}).items():
        for number, table in enumerate(TABLES):
            # The number of results depends on the speed of the machine.
            if table.is_of_bucket != (name in owners) or table.name == "results":
                continue
            with meter.measuring(f"scrub of {table.name} in {name}"):
                after = calls.RowPosition(owner, number)
                for _ in range(2):
                    after = (
                        after
                        and read(
                            rows.read_slice, calls.SliceRequest("", PARTITION, after, b"", 2**40)
                        ).end
                    )
    with meter.measuring("origin of a version"):
        owner = owners["versioned"], HOT, store.written[HOT][store.size // 2].version_id
        read(partial(_origin, superseded._NONCURRENT_RECORD), owner)
        read(
            partial(_origin, superseded._CURRENT_RECORD),
            (store.kits["queues"].bucket_id, key("parts", 0)),
        )
    objects = [table.name for table in TABLES].index("objects")
    with meter.measuring("scrub of multipart objects"):
        after = calls.RowPosition(store.kits["queues"].bucket_id, objects, (key("parts", 0),))
        read(rows.read_slice, calls.SliceRequest("", PARTITION, after, b"", 2**40))
    address = calls.RowAddress(
        "", PARTITION, calls.RowPosition(owners["versioned"], objects, (HOT,))
    )
    with meter.measuring("scrub of one row"):
        read(files.summarize, b"")
        copy = read(rows.read_row, address)
        with closing(open_catalog_writer(store.file)) as connection:
            assert rows.write_row(connection, calls.RowPatch(address, copy))
        for upload_id in ("", "0" * 32):
            version_id = store.written[HOT][store.size // 2].version_id
            subject = calls.Subject(
                bucket_id=owners["versioned"], key=HOT, version_id=version_id, upload_id=upload_id
            )
            read(rows.is_superseded, calls.SupersededRequest("", subject, 1, now_ms()))


def measure_commands(meter: Meter, store: FilledStore) -> None:
    for name in ("versioned", "plain", "queues"):
        with meter.measuring(f"writes to {name}"):
            _write_objects(store, store.kit(name))
            _write_uploads(store, store.kit(name))
    with meter.measuring("maintenance"):
        _maintain(store)
    with meter.measuring("bucket commands"):
        _change_buckets(store)


def _each(store: FilledStore, *commands: c.Command) -> list:
    """Submit commands one at a time, so that each reads its rows itself."""
    return [store.submit([command])[0] for command in commands]


def _write_objects(store: FilledStore, kit) -> None:
    (written,) = _each(store, kit.put(HOT, b"x"))
    target = {"key": HOT, "version_id": written.version_id}
    encrypted = kit.version(b"encrypted", encryption=_WRAPPED)
    merged = replace(kit.version(b"merged", b"x"), version_id=NULL_VERSION)
    repeated = kit.put(b"repeated", b"x")
    _each(
        store,
        kit.make(c.SetTags, **target, tags=(("a", "b"),)),
        kit.make(c.UpdateAttributes, **target, tags=()),
        kit.make(c.MarkReplication, destination="d", versions=((*target.values(), True),)),
        kit.make(c.MarkDeletions, destination="d", pending=((b"gone", NULL_VERSION),)),
        kit.delete_version(*target.values()),
        kit.make(c.PutVersion, version=encrypted),
        _rewrap(kit, encrypted.key, None),
        _compress(kit, encrypted.key),
        kit.make(c.MergeVersion, version=merged),
        repeated,
        repeated,
        kit.make(c.PutVersion, version=kit.version(key("new", 1), user=LONG_METADATA)),
        kit.delete(key("unchanged", 1)),
    )
    store.submit([kit.put(key("unchanged", 2)), kit.put(key("unchanged", 3))])
    (source,) = _each(store, kit.put(b"source"))
    fields = {"source": b"source", "source_sequence": source.sequence, "parameters": b""}
    ids = {"marker_id": kit.next_id().hex(), "token": kit.next_id().hex()}
    _each(store, kit.make(c.RenameKey, version=kit.version(b"renamed"), **fields, **ids))
    for copied in (kit.version(key("unchanged", 4)), kit.version(b"renamed")):
        address = SourceAddress(NULL_VERSION)
        _each(store, kit.make(c.RestoreVersion, version=copied, source=address))


def _compress(kit, name):
    fields = {"version_id": NULL_VERSION, "upload_id": None, "part": 0, "fingerprint": b""}
    return kit.make(
        c.CompressInline,
        key=name,
        body=InlineBody(b"x"),
        compression=Compression(1, 1, 1, 0),
        **fields,
    )


def _rewrap(kit, name, upload_id):
    new = replace(_WRAPPED, key=WrappedKey("", 2, b"new"))
    fields = {"version_id": None, "expected": _WRAPPED.key, "encryption": new}
    return kit.make(c.RewrapKey, key=name, upload_id=upload_id, **fields)


def _write_uploads(store: FilledStore, kit) -> None:
    aborted, idle = (kit.multipart(b"upload", is_completed=False, lost=True) for _ in range(2))
    completed = kit.multipart(b"upload", is_completed=True, lost=True)
    encrypted = kit.create_upload(b"upload", encryption=_WRAPPED)
    body = PartsBody(kit.next_id().hex(), (PartRun(1, 1, 1),))
    part = kit.put_part(encrypted.upload, 1, 1).part
    _each(
        store,
        *(*aborted, *idle, *completed, encrypted),
        kit.put_part(aborted[0].upload, 1, 2),
        _rewrap(kit, b"upload", encrypted.upload.upload_id),
        kit.make(c.AbortUpload, key=b"upload", upload_id=aborted[1].upload_id),
        kit.make(c.AbortIdleUpload, key=b"upload", upload_id=idle[1].upload_id, idle_since=kit.at),
        kit.make(c.CopyVersion, version=kit.version(b"upload", size=1, body=body), parts=(part,)),
    )


def _maintain(store: FilledStore) -> None:
    kit = store.kit("plain")
    extent = store.overwritten[store.size * 3 // 4].version.body.extent
    owner = {"key": HOT, "version_id": NULL_VERSION, "upload_id": None, "part": 0}
    _each(
        store,
        kit.make(c.MoveShards, **owner, data_id=extent.data_id, misplaced=()),
        kit.make(c.ReplaceExtent, **owner, data_id=extent.data_id, extent=kit.extent(1)),
        kit.make(c.RaiseFence, stamp=1),
    )
    kit, middle = store.kit("versioned"), store.written[HOT][store.size // 2]
    entry = {"key": HOT, "entry_kind": VERSION, "entry_id": middle.version_id}
    version = {"key": HOT, "version_id": middle.version_id, "sequence": middle.sequence}
    _each(
        store,
        kit.make(c.PostponeDue, **entry, sequence=middle.sequence, until=kit.at + DAY),
        kit.make(
            c.TransitionVersion, **version, now=kit.at, storage_class=REDUCED, replacements=()
        ),
        kit.make(c.AdvanceLog, cursors={}, now=kit.at, age_s=3600, bytes_max=2**40),
        kit.make(c.AdvanceLog, cursors={}, now=kit.at + 9 * DAY, age_s=3600, bytes_max=2**40),
        kit.delete_version(HOT, middle.version_id),
    )


def _change_buckets(store: FilledStore) -> None:
    """Run the commands that no request of the test causes: those for spread buckets, and those of older releases."""
    kit = type(store.kit("plain"))(b"\x02" * 16, at=now_ms())
    make = kit.make
    _each(store, make(c.OpenShard), make(c.CloseShard), make(c.ReopenShard))
    _each(store, make(c.CloseShard), make(c.DropShard), make(c.OpenShard))
    _each(store, make(c.FenceShard, deletion=1), make(c.UnfenceShard, deletion=1))
    _each(store, make(c.FenceShard, deletion=2), make(c.DropFencedShard, deletion=2))
    kit = store.kit("versioned")
    _each(
        store,
        kit.make(c.SetVersioning, versioning=Versioning.ENABLED),
        kit.make(c.AdvanceVersioning, versioning=Versioning.ENABLED, generation=1),
    )
    lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
    store.s3("PUT", "/versioned", lock, **{"object-lock": ""})
    target = {"key": HOT, "version_id": store.written[HOT][9].version_id}
    _each(
        store,
        kit.make(c.SetRetention, **target, retention=None),
        kit.make(c.SetLegalHold, **target, is_on=False),
    )
    store.admin("POST", "buckets/versioned/snapshots", name="third")
    make = store.kit("queues").make
    _each(
        store,
        make(c.BeginSnapshot, snapshot=1, name="", holds_writes=True),
        make(c.CommitSnapshot, snapshot=1),
    )
    _each(store, make(c.DropSnapshot, snapshot=1))


def measure_removals(meter: Meter, store: FilledStore) -> None:
    """Remove replication rules and a bucket, which both have a backlog of rows."""
    with meter.measuring("removal of replication rules"):
        store.s3("DELETE", "/versioned", replication="")
    kit = store.kit("emptied")
    (log,) = store.run(store.catalog.changes(store.bucket("emptied"), {PARTITION: FROM_END}, 0))
    delivered = {name: replace(one, position=log.end) for name, one in log.state.cursors.items()}
    _each(
        store,
        kit.make(c.AdvanceLog, cursors=delivered, now=store.empty_at, age_s=3600, bytes_max=2**40),
    )
    with meter.measuring("removal of a bucket"):
        store.s3("DELETE", "/emptied")
