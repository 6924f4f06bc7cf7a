"""The data that a store's shard files hold, in a unit that a change of the redundancy scheme does not affect."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fractions import Fraction

from objstore.model.errors import Corrupt
from objstore.model.names import stamp_of
from objstore.storage.format import decode_prefix
from tests.kit.machines.corruptions import shard_files
from tests.model.invariants import NO_GROWTH, require
from tests.model.store import Store


def stored_bytes(store: Store, since_ms: int) -> Fraction:
    """Return the bytes of the blocks that were first written since a time. A block counts once for each full set of files."""
    if store.servers[0].node is not None:
        store.run_jobs("garbage-collector")
    shares = {}
    for path in shard_files(store.directories):
        with suppress(FileNotFoundError, Corrupt):
            header = decode_prefix(path.read_bytes()).header
            if stamp_of(header.shard_id.data_id) >= since_ms:
                shares[path.stat().st_ino] = Fraction(header.block_bytes, header.scheme.width)
    return sum(shares.values(), Fraction())


def require_no_growth(before: Fraction, after: Fraction, job: str) -> None:
    require(after <= before, NO_GROWTH, f"{job} turns {float(before)} bytes into {float(after)}")


@contextmanager
def without_growth(store: Store, since_ms: int, job: str) -> Iterator[None]:
    before = stored_bytes(store, since_ms)
    yield
    require_no_growth(before, stored_bytes(store, since_ms), job)
