"""The data that a store's shard files hold, in a unit that a change of the redundancy scheme does not affect."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fractions import Fraction

from objstore.model.errors import Corrupt
from objstore.model.names import origin_of, stamp_of
from objstore.storage.format import decode_prefix
from tests.kit.machines.corruptions import shard_files
from tests.model.invariants import NO_GROWTH, require
from tests.model.store import Store


def stored_bytes(store: Store, since_ms: int) -> Fraction:
    """Return the bytes of the blocks that were first written since a time. A block counts once for each full set of files.

    It counts at least once, because an upload is acknowledged before a slow drive has stored its shard.
    """
    if store.servers[0].node is not None:
        store.run_jobs("garbage-collector")
    files = defaultdict(set)
    for path in shard_files(store.directories):
        with suppress(FileNotFoundError, Corrupt):
            header = decode_prefix(path.read_bytes()).header
            shard, inode = header.shard_id, path.stat().st_ino
            if stamp_of(shard.data_id) >= since_ms:
                block = origin_of(shard.data_id, shard.part), shard.block
                files[block, header.block_bytes, header.scheme.width].add(inode)
    return sum(
        (size * max(1, Fraction(len(inodes), width)) for (_, size, width), inodes in files.items()),
        Fraction(),
    )


def require_no_growth(before: Fraction, after: Fraction, job: str) -> None:
    require(after <= before, NO_GROWTH, f"{job} turns {float(before)} bytes into {float(after)}")


@contextmanager
def without_growth(store: Store, since_ms: int, job: str) -> Iterator[None]:
    before = stored_bytes(store, since_ms)
    yield
    require_no_growth(before, stored_bytes(store, since_ms), job)
