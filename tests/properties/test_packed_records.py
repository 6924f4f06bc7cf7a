"""Packed records: a file that packs long records has the same logical rows as one that does not, in less space."""

from __future__ import annotations

from contextlib import closing
from random import Random

import pytest

from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.sqlite.file import BASE_FORMAT, PACKED_FORMAT, open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, doomed
from objstore.metadata.sqlite.packed_records import PACKED_TABLES, PackingPermit, unpacked
from objstore.metadata.sqlite.partition_rows import read_slices
from objstore.metadata.sqlite.reference_scan_by_key import read_references
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.row_scan import DamagedRow, scan_partition
from objstore.metadata.state_machine.commands import (
    AbortUpload,
    ApplySettings,
    BeginSnapshot,
    CommitSnapshot,
    DropSnapshot,
    OpenShard,
    PutVersion,
    SetTags,
    SetVersioning,
)
from objstore.model.buckets.replication import Replication
from objstore.model.buckets.settings import BucketSettings
from objstore.model.changes import FeedSettings
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.objects import ExtentBody, Versioning
from objstore.sqlite.format_versions import format_of
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.digests import digest_of
from tests.kit.replication_sites import prefix_rule

PARTITION = 3
BUCKET = bucket_record().bucket_id


class File:
    """A catalog file to which each batch of commands is applied in one transaction."""

    def __init__(self, path, *, packs):
        self.connection = open_catalog_writer(path)
        self.connection.pragma("synchronous", "OFF")
        self.permit = PackingPermit(is_granted=packs)
        inline_ids = InlineIds(self.connection)
        self._applier = Applier(self.connection, PARTITION, inline_ids, permit=self.permit)

    def close(self):
        self.connection.close()

    def apply(self, *commands):
        applier = self._applier
        with self.connection:
            results = [repr(applier.apply(command)) for command in commands]
            applier.finish_entry(applier.state.applied + 1, commands[-1].at)
            applier.flush()
        return results

    def get(self, query):
        return self.connection.execute(query).get

    def stored_ids(self):
        return {row[0] for row in self.connection.execute("SELECT partition FROM log")}

    def references(self):
        """Return (table, ID of the pieces) for each packed record. The ID is 0 if it has no pieces."""
        tables = PACKED_TABLES if format_of(self.connection) == PACKED_FORMAT else ()
        return [
            (table, int(record[2:18]))
            for table in tables
            for (record,) in self.connection.execute(f"SELECT record FROM {table}")
            if record.startswith(b"\xff\xff")
        ]

    def damaged_rows(self):
        return [
            one for one in scan_partition(self.connection, PARTITION) if type(one) is DamagedRow
        ]


@pytest.fixture
def packed(tmp_path):
    with closing(File(tmp_path / "packed.sqlite", packs=True)) as file:
        yield file


@pytest.fixture
def plain(tmp_path):
    with closing(File(tmp_path / "plain.sqlite", packs=False)) as file:
        yield file


def text(random, size):
    return random.randbytes(size).hex()[:size]


def put(kit, key, note, **fields):
    return kit.make(PutVersion, version=kit.version(key, user=(("note", note),), **fields))


def history(random, kit):
    """Yield commands that write, replace, move and delete long records in every table that packs them."""
    sizes = [1, 150, 300, 600, 800, 840, KEY_BYTES_MAX]
    keys = [random.randbytes(size).replace(b"\xff", b"\0") for size in sizes]
    replication = Replication("", (prefix_rule(""),))
    settings = BucketSettings(
        1, feed=FeedSettings(60), replication=replication, tracks_replication=True
    )
    yield kit.make(OpenShard)
    versions, snapshots = [], []
    for step in range(1, 300):
        key, note = random.choice(keys), text(random, random.choice((0, random.randrange(2_044))))
        if step == 60:
            yield kit.make(SetVersioning, versioning=Versioning.ENABLED)
            yield kit.make(ApplySettings, settings=settings)
        match random.randrange(10):
            case 0:
                yield kit.delete(key)
            case 1 if versions:
                yield kit.delete_version(*versions.pop(random.randrange(len(versions))))
            case 2:
                tags = tuple((text(random, 128), text(random, 256)) for _ in range(step % 11))
                yield kit.make(SetTags, key=key, version_id=None, tags=tags)
            case 3:
                yield from upload(random, kit, key, note)
            case 4 if len(snapshots) < 2:
                snapshots.append(step)
                yield kit.make(BeginSnapshot, snapshot=step, name="", holds_writes=False)
                yield kit.make(CommitSnapshot, snapshot=step)
            case 5 if step % 3 == 0 and snapshots:
                yield kit.make(DropSnapshot, snapshot=snapshots.pop(0))
            case _:
                command = put(kit, key, note, size=9, body=ExtentBody(kit.extent(9)))
                versions.append((key, command.version.version_id))
                yield command


def upload(random, kit, key, note):
    created = kit.create_upload(key, user=(("note", note),))
    part = kit.put_part(created.upload, 1, 100)
    yield from (created, part)
    aborted = kit.make(AbortUpload, key=key, upload_id=created.upload.upload_id)
    yield from random.choice(([], [aborted], [kit.complete(created.upload, [part.part])]))


@pytest.mark.parametrize("seed", range(4))
def test_packing_changes_no_result_or_logical_row_and_leaks_no_pieces(packed, plain, seed):
    """The permit comes late, as in an upgraded cluster, so the file holds both forms."""
    random, tables = Random(seed), set()
    commands = list(history(random, CommandKit(BUCKET)))
    for start in range(0, len(commands), 5):
        packed.permit.is_granted = start >= 20
        batch = commands[start : start + 5]
        assert packed.apply(*batch) == plain.apply(*batch)
        references = packed.references()
        assert sorted(one for _, one in references if one) == sorted(packed.stored_ids())
        tables.update(table for table, _ in references)
    assert tables == set(PACKED_TABLES)
    assert format_of(plain.connection) < PACKED_FORMAT
    assert digest_of(packed.connection, PARTITION) == digest_of(plain.connection, PARTITION)
    walks = [read_references(f.connection.execute, PARTITION, None, 9_999) for f in (packed, plain)]
    assert walks[0] == walks[1]
    assert packed.damaged_rows() == []


def test_copy_of_a_partition_is_packed_by_its_target_and_a_purge_leaves_no_pieces(packed, plain):
    plain.apply(*history(Random(9), CommandKit(BUCKET)))
    stage, copy = (
        ImageStage(packed.connection, InlineIds(packed.connection), packed.permit),
        ("a", 0),
    )
    for _ in range(2):  # The second copy replaces the first.
        with packed.connection:
            stage.begin(PARTITION, copy)
            for piece in read_slices(plain.connection, PARTITION):
                stage.add(PARTITION, copy, piece)
            stage.install(PARTITION)
            while stage.purge(doomed(PARTITION)):
                pass
        assert {one for _, one in packed.references() if one} == packed.stored_ids() != set()
        assert digest_of(packed.connection, PARTITION) == digest_of(plain.connection, PARTITION)


def test_short_records_leave_the_format_unchanged(packed):
    kit = CommandKit(BUCKET)
    packed.apply(kit.make(OpenShard), put(kit, b"k" * 100, "n" * 100))
    assert format_of(packed.connection) == BASE_FORMAT
    packed.apply(put(kit, b"k", "n" * 700))
    assert format_of(packed.connection) == PACKED_FORMAT


@pytest.mark.parametrize("seed", range(12))
def test_long_rows_take_at_most_twice_the_size_of_their_records(packed, seed):
    """Keys arrive in random order, which fills pages worst. A key above 800 bytes needs an overflow page in any case."""
    random, kit, count = Random(seed), CommandKit(BUCKET), 400
    key_bytes = random.randrange(*random.choice(((8, 100), (100, 801))))
    note_bytes = random.randrange(max(0, 600 - key_bytes), 2_044)
    keys = [text(random, key_bytes).encode() for _ in range(count)]
    packed.apply(kit.make(OpenShard), *(put(kit, key, text(random, note_bytes)) for key in keys))
    space = packed.get("SELECT sum(pgsize) FROM dbstat WHERE name IN ('objects', 'log')")
    assert space <= 2 * packed.get(f"SELECT sum(length({unpacked('objects')})) FROM objects")


def test_damage_to_any_byte_of_a_packed_record_is_found_and_spares_other_rows(packed):
    """The damaged row is deleted, so a wrong ID would take the pieces of a neighbor with it."""
    kit = CommandKit(BUCKET)
    packed.apply(kit.make(OpenShard), *(put(kit, b"%d" % n, "n" * 700) for n in range(9)))
    stored = packed.get("SELECT record FROM objects WHERE key=x'34'")
    for bit in range(8 * len(stored)):
        damaged = bytearray(stored)
        damaged[bit // 8] ^= 1 << bit % 8
        packed.connection.execute("BEGIN")
        packed.connection.execute("DROP TRIGGER objects_updated")  # Damage fires no trigger.
        packed.connection.execute("UPDATE objects SET record=? WHERE key=x'34'", (bytes(damaged),))
        # Damage can leave the value of a decimal field as it is, for example by turning a leading zero into a space.
        is_harmless = (
            packed.get(f"SELECT length({unpacked('objects')}) FROM objects WHERE key=x'34'") > 700
        )
        assert len(packed.damaged_rows()) in ((0, 1) if is_harmless and bit < 8 * 21 else (1,))
        packed.connection.execute("DELETE FROM objects WHERE key=x'34'")
        assert [one.owner for one in packed.damaged_rows()] == [None]  # only the usage counter
        packed.connection.execute("ROLLBACK")


def test_pieces_are_joined_in_order_however_sqlite_scans_them(packed, plain):
    kit = CommandKit(BUCKET)
    commands = kit.make(OpenShard), put(kit, b"key", text(Random(1), 2_000))
    for file in (packed, plain):
        file.apply(*commands)
    assert packed.get("SELECT count(*) FROM log") > 1
    packed.connection.pragma("reverse_unordered_selects", True)
    query = f"SELECT {unpacked('objects')} FROM objects"
    assert packed.get(query) == plain.get(query)
