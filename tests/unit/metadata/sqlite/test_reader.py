"""The catalog reader: isolation, read-only access and detection of corruption."""

from __future__ import annotations

import apsw
import pytest
from msgspec.structs import replace

from objstore.metadata.partitioning import partition_of
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.unreplicated.transaction import Transactor
from objstore.model.errors import CorruptRecord, NoSuchBucket
from objstore.model.objects import InlineBody
from objstore.observability.catalog_stats import CatalogStats
from tests.kit.catalogues.commands import CommandKit, bucket_record

BUCKET = bucket_record()
PARTITION = partition_of(BUCKET.bucket_id, 1, b"k")


@pytest.fixture
def files(tmp_path):
    """A file with one object, its writing connection, and a reader."""
    path = tmp_path / "catalog.sqlite"
    writer = open_catalog_writer(path)
    kit = CommandKit(BUCKET.bucket_id)
    commands = [kit.make(OpenShard), kit.put(b"k", b"data")]
    Transactor(writer, CatalogStats()).run([(PARTITION, command) for command in commands])
    reader = CatalogReader(path)
    yield writer, reader
    reader.close()
    writer.close()


def find(reader):
    return reader.find(BUCKET.bucket_id, PARTITION, b"k", None)[1]


def test_reader_sees_only_committed_rows(files):
    writer, reader = files
    assert find(reader).body.data == b"data"
    writer.execute("BEGIN IMMEDIATE")
    writer.execute("DELETE FROM objects")
    assert find(reader) is not None
    writer.execute("COMMIT")
    assert find(reader) is None


def test_metadata_only_lookup_does_not_read_inline_object_data(files):
    writer, reader = files
    whole = find(reader)
    writer.execute("DELETE FROM inline")
    _, head = reader.find(BUCKET.bucket_id, PARTITION, b"k", None, with_data=False)
    assert head == replace(whole, body=InlineBody())


def test_lookup_of_a_corrupt_record_raises_instead_of_reporting_not_found(files):
    """A 404 for a damaged row could make a sync tool delete the other copy."""
    writer, reader = files
    writer.execute(
        "UPDATE objects SET record=CAST(substr(record, 1, length(record)-1) || x'7f' AS BLOB)"
    )
    with pytest.raises(CorruptRecord):
        find(reader)


def test_row_whose_columns_differ_from_its_encoded_record_raises_corrupt_record(files):
    """An intact record of another version must not be served under this key."""
    writer, reader = files
    writer.execute("UPDATE objects SET sequence=sequence+1")
    with pytest.raises(CorruptRecord):
        find(reader)


@pytest.mark.parametrize("change", ["UPDATE inline SET data=x'00'", "DELETE FROM inline"])
def test_corrupt_or_missing_inline_data_raises(files, change):
    """Inline data has its own checksum, because the record does not cover it."""
    writer, reader = files
    writer.execute(change)
    with pytest.raises(CorruptRecord):
        find(reader)


def test_reader_cannot_write(files):
    """Workers open the same file, and only the main process writes."""
    _, reader = files
    with pytest.raises(apsw.ReadOnlyError):
        reader._connection.execute("DELETE FROM objects")


def test_unknown_bucket_raises_no_such_bucket(files):
    """A read with the ID of a deleted and re-created bucket must fail."""
    _, reader = files
    with pytest.raises(NoSuchBucket):
        reader.find(b"other bucket id!", PARTITION, b"k", None)
    with pytest.raises(NoSuchBucket):
        reader.bucket(b"other bucket id!", PARTITION)
