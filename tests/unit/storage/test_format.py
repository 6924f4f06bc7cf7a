"""The shard file format: compatibility with stored samples, and detection of corruption."""

from __future__ import annotations

from pathlib import Path

import pytest
import xxhash

from objstore.model.errors import CorruptShard, InvariantError, UnknownFormat
from objstore.model.names import DataId
from objstore.model.objects import Scheme
from objstore.storage.format import (
    CHUNK_BYTES,
    PREFIX_BYTES,
    SHARD_PAYLOAD_BYTES_MAX,
    NewShard,
    ShardHeader,
    ShardId,
    check_chunks,
    check_identity,
    decode_prefix,
    directory_name,
    encode_prefix,
    parse_name,
)

SAMPLE = Path(__file__).parents[2] / "samples" / "shard-v1.bin"
SAMPLE_ID = ShardId(DataId(bytes(range(16))), 7, 258, 3)


def make(payload: bytes) -> NewShard:
    header = ShardHeader(SAMPLE_ID, Scheme(4, 2), 4 * len(payload) - 1, len(payload), b"blockxxh")
    return NewShard(header, payload)


def sample_payload() -> bytes:
    return bytes(number * 7 % 251 for number in range(CHUNK_BYTES + 100))


def test_stored_sample_of_shard_format_version_1_decodes():
    """Stored shards must stay readable by all later releases."""
    file = SAMPLE.read_bytes()
    prefix = decode_prefix(file[:PREFIX_BYTES])
    assert prefix.header == make(sample_payload()).header
    check_identity(prefix, SAMPLE_ID, len(file))
    check_chunks(prefix, first_chunk=0, data=file[PREFIX_BYTES:])
    assert file[PREFIX_BYTES:] == sample_payload()


def test_encoded_shard_equals_the_stored_sample_file():
    """A change of the bytes without a new version would make old and new nodes disagree."""
    assert encode_prefix(make(sample_payload())) + sample_payload() == SAMPLE.read_bytes()


def test_shard_header_and_checksum_table_round_trip_and_fill_one_page():
    """The payload starts at a page, whatever its size, so that ranges of it are ranges of the file."""
    shard = make(b"x" * (3 * CHUNK_BYTES + 1))
    data = encode_prefix(shard)
    assert len(data) == PREFIX_BYTES
    prefix = decode_prefix(data)
    assert prefix.header == shard.header
    assert len(prefix.checksums) == 4 * 8
    assert prefix.file_bytes == PREFIX_BYTES + 3 * CHUNK_BYTES + 1


def test_largest_payload_fits_the_checksum_table():
    """The limit is what the table holds; a larger shard must not lose checksums silently."""
    prefix = decode_prefix(encode_prefix(make(bytes(SHARD_PAYLOAD_BYTES_MAX))))
    assert len(prefix.checksums) == SHARD_PAYLOAD_BYTES_MAX // CHUNK_BYTES * 8
    with pytest.raises(InvariantError):
        encode_prefix(make(bytes(SHARD_PAYLOAD_BYTES_MAX + 1)))


@pytest.mark.parametrize("payload", [b"", b"longer than the header says"])
def test_encoding_rejects_payload_of_the_wrong_length(payload):
    """A header with a wrong length would make a good shard unreadable."""
    header = ShardHeader(SAMPLE_ID, Scheme(1, 0), 5, 5)
    with pytest.raises(InvariantError):
        encode_prefix(NewShard(header, payload))


def test_wrong_magic_number_is_corruption():
    data = bytearray(encode_prefix(make(b"x")))
    data[:4] = b"ELF!"
    with pytest.raises(CorruptShard, match="magic"):
        decode_prefix(data)


def test_truncated_shard_header_is_reported_as_corruption():
    with pytest.raises(CorruptShard, match="shorter"):
        decode_prefix(encode_prefix(make(b"x"))[:-1])


@pytest.mark.parametrize(("offset", "value"), [(9, 2), (11, 1), (13, 9)])
def test_newer_format_is_not_reported_as_corruption(offset, value):
    """Repair replaces corrupt files, and must not replace those of a newer release."""
    data = bytearray(encode_prefix(make(b"x")))
    data[offset] = value
    data[120:128] = xxhash.xxh3_64_digest(bytes(data[:120]))
    with pytest.raises(UnknownFormat):
        decode_prefix(data)


def test_shard_file_with_an_unexpected_id_is_reported_as_corruption():
    """This detects misdirected writes."""
    prefix = decode_prefix(encode_prefix(make(b"x")))
    other = ShardId(SAMPLE_ID.data_id, 7, 258, 4)
    with pytest.raises(CorruptShard, match="a different shard"):
        check_identity(prefix, other, prefix.file_bytes)


@pytest.mark.parametrize("difference", [-1, 1])
def test_wrong_file_length_is_corruption(difference):
    """Even if the requested range is still present."""
    prefix = decode_prefix(encode_prefix(make(b"xyz")))
    with pytest.raises(CorruptShard, match="length"):
        check_identity(prefix, SAMPLE_ID, prefix.file_bytes + difference)


def test_chunk_checked_against_the_checksum_of_another_position_is_reported_as_corrupt():
    payload = b"a" * CHUNK_BYTES + b"b" * CHUNK_BYTES
    prefix = decode_prefix(encode_prefix(make(payload)))
    check_chunks(prefix, first_chunk=1, data=payload[CHUNK_BYTES:])
    with pytest.raises(CorruptShard):
        check_chunks(prefix, first_chunk=0, data=payload[CHUNK_BYTES:])
    with pytest.raises(CorruptShard):
        check_chunks(prefix, first_chunk=2, data=b"c")


def test_shard_name_parses_to_its_id():
    """The checker finds a shard's id from its file name alone."""
    assert parse_name(SAMPLE_ID.name) == SAMPLE_ID


@pytest.mark.parametrize(
    "name",
    [
        "",
        "lost+found",
        SAMPLE_ID.name + ".tmp",
        SAMPLE_ID.name.upper(),
        "00-0-0-0",
        "00" * 16 + "-00-0-0",
        "00" * 16 + "-0-0-1000",
        "00" * 16 + "-4294967296-0-0",
    ],
)
def test_invalid_shard_name_parses_to_none(name):
    """Each ID has exactly one spelling, or a shard could have two files."""
    assert parse_name(name) is None


def test_shards_of_one_extent_share_a_directory():
    """So that they share one directory sync; parts of an upload spread over directories."""
    same = {directory_name(ShardId(SAMPLE_ID.data_id, 1, block, 0)) for block in range(50)}
    spread = {directory_name(ShardId(SAMPLE_ID.data_id, part, 0, 0)) for part in range(50)}
    assert len(same) == 1
    assert len(spread) > 25
