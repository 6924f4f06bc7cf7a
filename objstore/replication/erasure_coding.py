"""Encoding of blocks into shards and back: full copies, or Reed-Solomon erasure coding through ISA-L.

The code is systematic: data shard i is the bytes [i*S, (i+1)*S) of the block, with S = ceil(length / k) and the last shard padded
with zeros. So a healthy read touches only the data shards that hold its range. Parity shards use the Cauchy matrix over GF(256)
with polynomial 0x11d (`tests.kit.galois` is a complete but slow reference implementation). The code is linear byte by
byte: the same range of any k shards reconstructs that range of every other shard.

The code is part of the shard format. There is no fallback to another code, because shards of two codes cannot be mixed.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Final, TypeVar

from objstore.model.errors import UnreadableData, check
from objstore.model.limits import MIB
from objstore.model.objects import Scheme
from objstore.operating_system.machine import ThreadPool, lower_thread_priority
from objstore.replication import isal
from objstore.storage.aligned import ALIGNMENT_BYTES
from objstore.storage.format import SHARD_PAYLOAD_BYTES_MAX, Buffer

__all__ = [
    "block_bytes_max",
    "block_size_for",
    "encode",
    "has_code",
    "in_coding_thread",
    "rebuild",
    "require_code",
    "shard_bytes",
]

T = TypeVar("T")

_NARROW_K_MAX: Final = 4
_DEFAULT_BYTES: Final = 4 * MIB
_ONE_BLOCK_BYTES_MAX: Final = 12 * MIB
_STRETCHED_BLOCKS_MAX: Final = 4
"""Blocks are stretched only in bodies of up to this many blocks. In a longer body, one short block costs too little to matter."""
_THREADS: Final = ThreadPool(40, "coding", lower_thread_priority)
"""Separate from the event loop's default pool, because a hung drive can block all threads of that pool."""


async def in_coding_thread(work: Callable[[], T]) -> T:
    return await asyncio.get_running_loop().run_in_executor(_THREADS, work)


def require_code(scheme: Scheme) -> None:
    """Raise `ImportError` if the scheme needs ISA-L and this machine lacks it."""
    if scheme.k > 1:
        isal.require()


@functools.cache
def has_code() -> bool:
    try:
        isal.require()
    except ImportError:
        return False
    return True


def block_bytes_max(scheme: Scheme) -> int:
    """Return the largest block size, a power of two, whose shards fit into shard files."""
    return 1 << ((scheme.k * SHARD_PAYLOAD_BYTES_MAX).bit_length() - 1)


def block_size_for(scheme: Scheme, setting: int, size: int | None = None) -> int:
    """Return the block size for a body, given the `block_bytes` setting and the body's size if it is known.

    Each shard costs a file, a sync and often a request. So the blocks of a wide code grow until its shards are as large as those
    of 4+2, up to 1 MiB. They grow by up to another 50% if that avoids a short last block. With the default setting,
    copies and narrow codes store a body of up to 12 MiB, such as a part of a multipart upload, as one block.
    """
    # Startup validated the setting only for the scheme that large objects had at that time.
    usual = min(setting, block_bytes_max(scheme))
    is_one_block = setting == _DEFAULT_BYTES < (size or 0) <= _ONE_BLOCK_BYTES_MAX
    if is_one_block and scheme.m and scheme.k <= _NARROW_K_MAX:
        return _ONE_BLOCK_BYTES_MAX
    wide = scheme.k * min(setting // _NARROW_K_MAX, MIB)
    if wide <= usual:
        return usual
    count, rest = divmod(size or 0, wide)
    if not (0 < count <= _STRETCHED_BLOCKS_MAX and rest <= wide // 2):
        return wide
    unit = scheme.k * ALIGNMENT_BYTES
    return wide + -(-rest // (count * unit)) * unit


def shard_bytes(scheme: Scheme, block_bytes: int) -> int:
    return -(-block_bytes // scheme.k)


def encode(
    scheme: Scheme,
    block: Buffer,
    take: Callable[[int], Buffer] = bytearray,
    remote: Container[int] = (),
) -> list[Buffer]:
    """Return all shard payloads in order. Copies and most data shards share the block's memory; `take` allocates the rest."""
    check(len(block) > 0, "a block has at least one byte")
    if scheme.k == 1:
        return [block] * scheme.width
    data = _data_shards(scheme, memoryview(block), take, remote)
    sources, parity = tuple(range(scheme.k)), tuple(range(scheme.k, scheme.width))
    return [*data, *isal.combine(scheme, sources, parity, data, take)]


def rebuild(
    scheme: Scheme,
    payloads: Mapping[int, Buffer],
    wanted: Iterable[int],
    take: Callable[[int], Buffer] = bytearray,
) -> dict[int, Buffer]:
    """Compute a range of the `wanted` shards from the same range of any k others. Raises `UnreadableData` if there are fewer."""
    wanted = list(wanted)
    if not wanted:
        return {}
    if scheme.k == 1:
        return dict.fromkeys(wanted, _any_copy(payloads))
    if len(payloads) < scheme.k:
        raise UnreadableData(
            "too few shards are left", shards=len(payloads), shards_needed=scheme.k
        )
    sources = tuple(sorted(payloads)[: scheme.k])
    shards = [payloads[index] for index in sources]
    check(all(len(shard) == len(shards[0]) for shard in shards), "shards differ in length")
    return dict(
        zip(wanted, isal.combine(scheme, sources, tuple(wanted), shards, take), strict=True)
    )


def _data_shards(
    scheme: Scheme, block: memoryview, take: Callable[[int], Buffer], remote: Container[int]
) -> list[Buffer]:
    """Split a block into k shards of equal length.

    A shard is copied if it needs padding or is not page-aligned. Alignment allows direct I/O, which saves more than the copy
    costs. A `remote` shard is not aligned here, because the receiving node aligns it.
    """
    size = shard_bytes(scheme, len(block))
    shards: list[Buffer] = []
    for start in range(0, scheme.k * size, size):
        shard = block[start : start + size]
        if len(shard) < size or (start % ALIGNMENT_BYTES and len(shards) not in remote):
            copy = memoryview(take(size))
            copy[: len(shard)] = shard
            copy[len(shard) :] = bytes(size - len(shard))
            shard = copy
        shards.append(shard)
    return shards


def _any_copy(payloads: Mapping[int, Buffer]) -> Buffer:
    for index in sorted(payloads):
        return payloads[index]
    raise UnreadableData("no copy is left", shards=0, shards_needed=1)
