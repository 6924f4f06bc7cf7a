"""The ring: a versioned, immutable table that maps each partition of the hash space to its drives.

The xxh3-64 hash space is divided into equal ranges, the partitions (also known as virtual nodes). Their number is a power of two.
The top bits of a key's hash select its partition, and the table lists the partition's drives in shard order. A lookup is one
hash, one shift and one index, with no search.

The constructor checks only the shape that lookups depend on. `validate` checks the placement rules and returns all violations.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterable
from dataclasses import dataclass, field

import msgspec
import xxhash

from objstore.model.errors import CorruptRecord, InvariantError, check
from objstore.model.names import DriveId, PartitionId
from objstore.model.versioned import RecordCodec
from objstore.placement.members import MEMBERS_MAX, Member

__all__ = [
    "DATA_PARTITIONS",
    "METADATA_PARTITIONS",
    "PARTITIONS_MAX",
    "Ring",
    "key_hash64",
    "pack_table",
]

HASH_BITS = 64
METADATA_PARTITIONS = 256
"""Each metadata partition has its own replicated log, so there are few of them."""
DATA_PARTITIONS = 4096
"""Enough for the loads of 60 equal drives to differ by less than 2% at a width of one."""
PARTITIONS_MAX = 1 << 16

key_hash64 = xxhash.xxh3_64_intdigest
"""This hash must never change, because it determines where stored data is found."""


class _RingRecord(msgspec.Struct, frozen=True, array_like=True):
    version: int
    partitions_count: int
    width: int
    members: tuple[Member, ...]
    table: bytes
    tolerance: int = 1
    goal: str = ""
    parity: int = 0
    wide_table: bytes = b""
    drive_tolerance: int = 1


_CODEC = RecordCodec(_RingRecord, version=1)


@dataclass(frozen=True, slots=True)
class Ring:
    """One version of the ring.

    `width` is the number of slots in a partition: its replicas, or its data and parity shards. `table` lists the drive of each
    slot as a 16-bit little-endian index into `members`, by partition and then in shard order.
    """

    version: int
    partitions_count: int
    width: int
    members: tuple[Member, ...]
    table: bytes = field(repr=False)
    tolerance: int = 1
    """In a data ring, the number of node losses that an acknowledged block must survive."""
    goal: str = ""
    """In a data ring, the losses that data must survive (`objstore.replication.erasure_code_choice`). Empty means two nodes."""
    parity: int = 0
    """The number of parity shards of large objects, or 0 if the width determines their scheme."""
    wide_table: bytes = field(default=b"", repr=False)
    """A second table for a code that is wider than `width`. It may have several slots of a partition on one node."""
    drive_tolerance: int = 1
    """In a data ring, 2 if objects of all sizes have the same parity, and can be written without any two drives."""
    wide: Ring | None = field(init=False, repr=False, compare=False)
    """The second table as a ring with the same version and members."""
    _shift: int = field(init=False, repr=False, compare=False)
    _homes: tuple[tuple[DriveId, ...], ...] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        count, width = self.partitions_count, self.width
        check(0 < count <= PARTITIONS_MAX, "the number of partitions is out of bounds")
        check(count & (count - 1) == 0, "the number of partitions is not a power of two")
        check(width > 0, "a partition needs at least one home")
        check(len(self.members) <= MEMBERS_MAX, "a table names a member in two bytes")
        check(len(self.table) == 2 * count * width, "the table does not have its size")
        indices = _unpack(self.table)
        check(max(indices) < len(self.members), "the table names a member that is not there")
        drives = [member.drive for member in self.members]
        flat = list(map(drives.__getitem__, indices))
        homes = tuple(zip(*(flat[slot::width] for slot in range(width)), strict=True))
        object.__setattr__(self, "_shift", HASH_BITS - (count.bit_length() - 1))
        object.__setattr__(self, "_homes", homes)
        wide, slots = None, len(self.wide_table) // (2 * count)
        if self.wide_table:
            wide = Ring(self.version, count, slots, self.members, self.wide_table, self.tolerance)
        object.__setattr__(self, "wide", wide)

    @property
    def widest(self) -> Ring:
        """The table that places large objects."""
        return self.wide or self

    def table_for(self, width: int) -> Ring:
        """Return the table whose first slots hold the shards of a scheme of this width."""
        return self if width <= self.width else self.widest

    def partition_for(self, key: bytes) -> PartitionId:
        return PartitionId(xxhash.xxh3_64_intdigest(key) >> self._shift)

    def homes(self, partition: PartitionId) -> tuple[DriveId, ...]:
        """Return the primary drives of a partition in shard order."""
        return self._homes[partition]

    def rows(self) -> list[tuple[int, ...]]:
        """Return the table as indices into `members`: one tuple for each partition, in shard order."""
        flat = _unpack(self.table).tolist()
        return [tuple(flat[at : at + self.width]) for at in range(0, len(flat), self.width)]

    def loads(self) -> tuple[int, ...]:
        """Return the number of slots that each member holds."""
        counts = [0] * len(self.members)
        for index in _unpack(self.table):
            counts[index] += 1
        return tuple(counts)

    def encode(self) -> bytes:
        return _CODEC.encode(
            _RingRecord(
                self.version,
                self.partitions_count,
                self.width,
                self.members,
                self.table,
                self.tolerance,
                self.goal,
                self.parity,
                self.wide_table,
                self.drive_tolerance,
            )
        )

    @classmethod
    def decode(cls, data: bytes) -> Ring:
        """Raises `CorruptRecord` for a damaged record, and `UnknownFormat` for one of a newer format."""
        record = _CODEC.decode(data)
        try:
            return cls(*msgspec.structs.astuple(record))
        except InvariantError as error:
            raise CorruptRecord(f"record is not a ring: {error}") from error


def pack_table(rows: Iterable[Iterable[int]]) -> bytes:
    """Encode rows of member indices as `Ring.table`."""
    flat = array("H")
    for row in rows:
        flat.extend(row)
    if sys.byteorder == "big":
        flat.byteswap()
    return flat.tobytes()


def _unpack(table: bytes) -> array[int]:
    flat = array("H")
    flat.frombytes(table)
    if sys.byteorder == "big":
        flat.byteswap()
    return flat
