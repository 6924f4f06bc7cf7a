"""Decoding of one part from its erasure-coded shards.

HighwayHash is too slow in Python to check every block. The reader checks that all shards agree with the parity, which finds
any damage that the parity can repair. It computes hashes only to locate it. The caller verifies the decoded bytes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from objstore.importer.minio.drives import Drive
from objstore.importer.minio.files import File
from objstore.importer.minio.highwayhash import bitrot_hash
from objstore.importer.records import DamageError
from objstore.model.objects import Scheme
from objstore.replication import isal
from objstore.storage.format import Buffer

__all__ = ["PartReader", "Shard"]

_HASH_BYTES: Final = 32
_Blocks = dict[int, memoryview]
"""One block of several shards, each after its hash, by shard index."""


class Shard(msgspec.Struct):
    """The place of a shard."""

    drive: Drive
    file: bytes | File
    offset: int = 0


class PartReader:
    """Reads a part once, and counts missing and damaged shards on their drives."""

    def __init__(self, name: bytes, scheme: Scheme, shards: Mapping[int, Shard]) -> None:
        self._name, self._scheme, self._shards = name, scheme, shards
        self._damaged: set[int] = set()
        self._cause = ""

    def read(self, size: int, block_bytes: int, *, checks_hashes: bool) -> Iterator[bytes]:
        """Yield the blocks. Raises `DamageError`."""
        k, offset = self._scheme.k, 0
        for start in range(0, size, block_bytes):
            length = min(block_bytes, size - start)
            stored = _HASH_BYTES + -(-length // k)
            blocks = self._consistent(self._load(offset, stored))
            if checks_hashes:
                intact = filter(_matches_hash, blocks.values())
                self._require(sum(1 for _ in zip(range(k), intact, strict=False)))
            data: dict[int, Buffer] = {index: one[_HASH_BYTES:] for index, one in blocks.items()}
            missing = [index for index in range(k) if index not in blocks]
            data.update(zip(missing, self._compute(blocks, missing), strict=True))
            yield b"".join([data[index] for index in range(k)])[:length]
            offset += stored

    def _load(self, offset: int, size: int) -> _Blocks:
        blocks = {}
        for index, shard in sorted(self._shards.items()):
            try:
                block = shard.file[shard.offset + offset : shard.offset + offset + size]
            except OSError as error:
                block, self._cause = b"", f" ({shard.drive.path}: {error.strerror})"
            if len(block) == size:
                blocks[index] = memoryview(block)
            else:
                self._blame(index)
        return blocks

    def _consistent(self, blocks: _Blocks) -> _Blocks:
        """Return at least k of the blocks that do not contradict each other."""
        self._require(len(blocks))
        if self._agree(blocks):
            return blocks
        if rest := self._confirmed_without(blocks, self._damaged):
            return rest
        for index in sorted(blocks, key=lambda index: -self._shards[index].drive.faults):
            if not _matches_hash(blocks[index]):
                self._blame(index)
                del blocks[index]
                if self._agree(blocks):
                    return blocks
        for index in blocks:  # A file in the wrong place has valid hashes.
            if rest := self._confirmed_without(blocks, {index}):
                self._blame(index)
                return rest
        raise DamageError(
            "its shards contradict each other; leave out a drive whose files were copied from another one, "
            "or move .minio.sys aside on all drives if it came from another installation"
        )

    def _confirmed_without(self, blocks: _Blocks, suspects: Collection[int]) -> _Blocks | None:
        rest = {index: block for index, block in blocks.items() if index not in suspects}
        return rest if len(rest) > self._scheme.k and self._agree(rest) else None

    def _agree(self, blocks: _Blocks) -> bool:
        spare = list(blocks)[self._scheme.k :]
        return self._compute(blocks, spare) == [blocks[index][_HASH_BYTES:] for index in spare]

    def _compute(self, blocks: _Blocks, wanted: Sequence[int]) -> list[Buffer]:
        if not wanted:
            return []
        sources = tuple(blocks)[: self._scheme.k]
        shards = [blocks[index][_HASH_BYTES:] for index in sources]
        return isal.combine(self._scheme, sources, tuple(wanted), shards, is_vandermonde=True)

    def _require(self, count: int) -> None:
        if count < self._scheme.k:
            raise DamageError(
                f"it needs {self._scheme.k} of its {self._scheme.width} shards, but only {count} can be used{self._cause}; "
                "add any missing drive, or restore it from a backup"
            )

    def _blame(self, index: int) -> None:
        if index not in self._damaged:
            self._damaged.add(index)
            drive = self._shards[index].drive
            drive.faults += 1
            drive.first_fault = drive.first_fault or self._name


def _matches_hash(block: memoryview) -> bool:
    stored = bytes(block[:_HASH_BYTES])
    return any(stored) and bitrot_hash(bytes(block[_HASH_BYTES:])) == stored
