"""The shard file format: one shard of one block, with the checksums that verify it.

    offset  bytes  content
    0       128    header: ids, scheme, lengths, checksums (fields: `docs/formats/shard.md`)
    128     3968   table: xxh3-64 of every chunk of the payload, zeros to the end
    4096    n      payload

The payload starts at a fixed, page-aligned offset, so a range of the payload is a range of the file. To read bytes a..b, a reader
reads the prefix (4096 bytes) and the chunks that hold a..b, and verifies only those. Every byte of the file is covered: the
header by its own checksum, the table by a checksum in the header, each chunk by the table, and the length by the header.

This module is pure: it encodes and decodes, and never touches a file.
"""

from __future__ import annotations

import re
import struct
from typing import Final, TypeAlias

import msgspec
import xxhash

from objstore.model.errors import CorruptShard, UnknownFormat, check
from objstore.model.limits import KIB, MIB
from objstore.model.names import DataId, origin_of, stamp_of
from objstore.model.objects import Scheme

__all__ = [
    "CHUNK_BYTES",
    "DIRECTORIES_COUNT",
    "PREFIX_BYTES",
    "SHARD_PAYLOAD_BYTES_MAX",
    "Buffer",
    "NewShard",
    "ShardHeader",
    "ShardId",
    "ShardPrefix",
    "check_chunks",
    "check_identity",
    "decode_prefix",
    "directory_name",
    "encode_prefix",
    "extent_hash",
    "parse_name",
]

Buffer: TypeAlias = bytes | bytearray | memoryview

CHUNK_BYTES: Final = 64 * KIB
"""The number of payload bytes that each checksum in a shard file covers.

It is large enough to hash at memory speed, and small enough that a range read verifies little extra data.
"""
PREFIX_BYTES: Final = 4 * KIB
"""The size of a shard file's header plus its checksum table. It is one memory page, so the payload after it is page-aligned."""
SHARD_PAYLOAD_BYTES_MAX: Final = 31 * MIB
"""The maximum payload size of a shard file. Its checksum table has space for 496 checksums, and each covers 64 KiB of payload."""
DIRECTORIES_COUNT: Final = 256

_MAGIC: Final = b"\x89SHARD\r\n"
_VERSION: Final = 1
_HEADER_BYTES: Final = 128
_CHECKSUM_BYTES: Final = 8
_FIELDS: Final = struct.Struct(">8sHHI16sIIHBBIQQ8s8s")
_CHECKSUM_OFFSET: Final = _HEADER_BYTES - _CHECKSUM_BYTES
_HEADER_PADDING: Final = bytes(_CHECKSUM_OFFSET - _FIELDS.size)
_TABLE_BYTES: Final = PREFIX_BYTES - _HEADER_BYTES
_NO_CHECKSUM: Final = bytes(_CHECKSUM_BYTES)
_NAME: Final = re.compile(
    r"([0-9a-f]{32}|[0-9a-f]{72})-(0|[1-9][0-9]{0,9})-(0|[1-9][0-9]{0,9})-(0|[1-9][0-9]{0,2})"
)
_U32_MAX: Final = 2**32 - 1

_digest = xxhash.xxh3_64_digest

check(_FIELDS.size <= _CHECKSUM_OFFSET, "the header fields leave no space for their checksum")
check(
    SHARD_PAYLOAD_BYTES_MAX // CHUNK_BYTES * _CHECKSUM_BYTES <= _TABLE_BYTES,
    "the largest payload has more chunks than the table has rows",
)


class ShardId(msgspec.Struct, frozen=True, array_like=True):
    """The ID of a shard. IDs are never reused, because every upload gets a new `data_id`."""

    data_id: DataId
    part: int
    block: int
    shard: int

    @property
    def name(self) -> str:
        """The shard's file name. It consists only of IDs, never of client input."""
        return f"{self.data_id.hex()}-{self.part}-{self.block}-{self.shard}"

    @property
    def origin(self) -> ShardId:
        """The shard ID stored in the header of this shard's file.

        It equals this ID, unless this shard is a hard link to another one. Then it is the ID under which the file was written.
        """
        data_id, part = origin_of(self.data_id, self.part)
        return self if data_id is self.data_id else ShardId(data_id, part, self.block, self.shard)


class ShardHeader(msgspec.Struct, frozen=True, array_like=True):
    """The header of a shard file, which describes the shard and its block."""

    shard_id: ShardId
    scheme: Scheme
    block_bytes: int
    """Length of the whole data block from which this shard was made."""
    payload_bytes: int
    """Length of this shard: `ceil(block_bytes / k)`, where `k` is the number of data shards."""
    block_checksum: bytes = _NO_CHECKSUM
    """The xxh3-64 checksum of the whole block that this shard is part of; zeros if the block is replicated, not erasure-coded."""

    def named(self, shard_id: ShardId) -> ShardHeader:
        """Return a copy of this header with the ID `shard_id`, to describe a hard link to the same shard file."""
        return msgspec.structs.replace(self, shard_id=shard_id)


class NewShard(msgspec.Struct, frozen=True):
    """A shard to be written. The caller must not modify the payload until the write returns."""

    header: ShardHeader
    payload: Buffer
    is_fresh: bool = False
    """Whether no record refers to this name yet. A crash may then leave a partial file under it, which saves a journal commit."""


class ShardPrefix(msgspec.Struct, frozen=True):
    """The decoded start of a shard file: its header and the concatenated chunk checksums."""

    header: ShardHeader
    checksums: bytes

    @property
    def file_bytes(self) -> int:
        return PREFIX_BYTES + self.header.payload_bytes


def extent_hash(data_id: DataId, part: int) -> int:
    """Return a 64-bit hash of the ID of an extent (the data of one object or one multipart part).

    The lowest byte selects the directory of the extent's shards. If the object is a hard-linked copy, that byte is derived from
    the timestamp in `data_id` instead. Up to 256 parts of the copy then share one directory, so one fsync covers them.
    """
    number = xxhash.xxh3_64_intdigest(data_id + part.to_bytes(4, "big"))
    if origin_of(data_id, part)[0] is data_id:
        return number
    return number & ~0xFF | (stamp_of(data_id) + part // 256) & 0xFF


def directory_name(shard_id: ShardId) -> str:
    """Return the name of the directory (`00` to `ff`) that holds a shard.

    All shards of one object or multipart part use the same directory, so that one fsync of the directory covers them.
    """
    return f"{extent_hash(shard_id.data_id, shard_id.part) % DIRECTORIES_COUNT:02x}"


def parse_name(name: str) -> ShardId | None:
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    part, block, shard = (int(text) for text in match.groups()[1:])
    if max(part, block) > _U32_MAX:
        return None
    return ShardId(DataId(bytes.fromhex(match[1])), part, block, shard)


def encode_prefix(shard: NewShard) -> bytes:
    """Encode the header and checksum table of a shard file. Hashes the whole payload."""
    header, payload = shard.header, memoryview(shard.payload)
    check(len(payload) == header.payload_bytes, "payload and header disagree about the length")
    check(0 < len(payload) <= SHARD_PAYLOAD_BYTES_MAX, "payload is empty or too large for a shard")
    table = _digests(payload).ljust(_TABLE_BYTES, b"\0")
    shard_id, scheme = header.shard_id.origin, header.scheme
    fields = _FIELDS.pack(
        _MAGIC,
        _VERSION,
        0,
        CHUNK_BYTES,
        shard_id.data_id,
        shard_id.part,
        shard_id.block,
        shard_id.shard,
        scheme.k,
        scheme.m,
        0,
        header.block_bytes,
        header.payload_bytes,
        header.block_checksum,
        _digest(table),
    )
    head = fields + _HEADER_PADDING
    return b"".join((head, _digest(head), table))


def decode_prefix(data: Buffer) -> ShardPrefix:
    """Decode and verify the header and checksum table of a shard file.

    Raises `CorruptShard` if they are damaged and `UnknownFormat` for a newer version. The magic number, version, flags and
    header checksum have the same offsets in every version.
    """
    view = memoryview(data)
    if len(view) < PREFIX_BYTES:
        raise CorruptShard("shard file is shorter than its prefix", size=len(view))
    head, table = view[:_CHECKSUM_OFFSET], view[_HEADER_BYTES:PREFIX_BYTES]
    if bytes(view[: len(_MAGIC)]) != _MAGIC:
        raise CorruptShard("shard file has an invalid magic number")
    if _digest(head) != view[_CHECKSUM_OFFSET:_HEADER_BYTES]:
        raise CorruptShard("shard header does not match its checksum")
    fields = _FIELDS.unpack_from(head)
    version, flags, chunk_bytes = fields[1:4]
    if version != _VERSION or flags or chunk_bytes != CHUNK_BYTES:
        raise UnknownFormat("shard has an unsupported format version", version=version)
    if _digest(table) != fields[14]:
        raise CorruptShard("checksum table of a shard does not match its checksum")
    header = ShardHeader(
        ShardId(DataId(fields[4]), *fields[5:8]), Scheme(*fields[8:10]), *fields[11:14]
    )
    chunks_count = -(-header.payload_bytes // CHUNK_BYTES)
    return ShardPrefix(header, bytes(table[: chunks_count * _CHECKSUM_BYTES]))


def check_identity(prefix: ShardPrefix, expected: ShardId, file_bytes: int) -> None:
    """Raise `CorruptShard` unless the file has the expected shard ID and size. Detects misdirected and truncated writes."""
    if prefix.header.shard_id != expected.origin:
        raise CorruptShard(
            "shard file contains a different shard",
            shard=expected.name,
            found=prefix.header.shard_id.name,
        )
    if prefix.file_bytes != file_bytes:
        raise CorruptShard(
            "shard file has the wrong length",
            shard=expected.name,
            size=file_bytes,
            expected_size=prefix.file_bytes,
        )


def check_chunks(prefix: ShardPrefix, *, first_chunk: int, data: Buffer) -> None:
    """Raise `CorruptShard` unless `data`, which holds whole chunks starting at `first_chunk`, matches its checksums."""
    digests = _digests(memoryview(data))
    start = first_chunk * _CHECKSUM_BYTES
    if prefix.checksums[start : start + len(digests)] != digests:
        raise CorruptShard(
            "chunks of a shard do not match their checksums",
            shard=prefix.header.shard_id.name,
            first_chunk=first_chunk,
            size=len(data),
        )


def _digests(data: memoryview) -> bytes:
    return b"".join(
        [_digest(data[start : start + CHUNK_BYTES]) for start in range(0, len(data), CHUNK_BYTES)]
    )
