"""The reader of manifests, on files that PyIceberg writes and on damaged ones."""

from __future__ import annotations

from contextlib import suppress

import pyarrow
import pytest
from pyiceberg.avro.codecs import KNOWN_CODECS
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import (
    DataFile,
    FileFormat,
    ManifestEntry,
    write_manifest,
    write_manifest_list,
)
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record

from objstore.iceberg.avro import listed_files
from objstore.iceberg.errors import BadRequest
from tests.kit.clients.manifests import avro_file, long, manifest


class Snappy:
    """PyIceberg's own codec needs a further library."""

    @staticmethod
    def compress(data):
        packed = pyarrow.compress(data, "snappy", asbytes=True) + b"crc!"
        return packed, len(packed)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("codec", ["null", "deflate", "bzip2", "snappy", "zstandard"])
def test_the_live_files_of_pyicebergs_manifests_are_found(tmp_path, monkeypatch, codec, version):
    monkeypatch.setitem(KNOWN_CODECS, "snappy", Snappy)
    one, listed = (PyArrowFileIO().new_output(str(tmp_path / name)) for name in ("one", "list"))
    with write_manifest(version, UNPARTITIONED_PARTITION_SPEC, Schema(), one, 7, codec) as writer:
        for status in range(3):
            file = DataFile.from_args(
                content=0,
                file_path=f"s3://box/é{status}",
                file_format=FileFormat.PARQUET,
                partition=Record(),
                record_count=1 << 40,
                file_size_in_bytes=9,
                lower_bounds={1: b"a", 2: b""},
                split_offsets=[4, 300],
            )
            numbers = {"snapshot_id": 7, "sequence_number": 1, "file_sequence_number": 1}
            writer.add_entry(ManifestEntry.from_args(status=status, data_file=file, **numbers))
    with write_manifest_list(version, listed, 7, None, 1, codec) as list_writer:
        list_writer.add_manifests([writer.to_manifest_file()])
    assert list(listed_files((tmp_path / "list").read_bytes())) == [(one.location, None)]
    assert dict(listed_files((tmp_path / "one").read_bytes())) == {
        "s3://box/é0": 9,
        "s3://box/é1": 9,
    }


def test_damage_is_a_bad_request():
    good = manifest("s3://box/a")
    for position in range(len(good)):
        with suppress(BadRequest):
            list(listed_files(good[:position] + b"\xff" + good[position + 1 :]))
    endless = avro_file({"type": "array", "items": "null"}, 1, long(1 << 60))
    recursive = avro_file(
        {"type": "record", "name": "r", "fields": [{"name": "a", "type": "r"}]}, 1, b"x" * 999
    )
    for data in (b"", b"{}", good[:-1], endless, recursive):
        with pytest.raises(BadRequest):
            list(listed_files(data))
