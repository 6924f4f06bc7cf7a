"""Splits a stream into frames whose first four bytes give their size, as those of S2 and DARE do. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from objstore.importer.records import DamageError

__all__ = ["frames"]


def frames(chunks: Iterable[bytes], size_of: Callable[[bytes], int]) -> Iterator[bytes]:
    """Yield each frame with its header. Raises `DamageError` if the stream ends inside one."""
    pending: list[bytes] = []
    available, needed = 0, 4
    for chunk in chunks:
        pending.append(chunk)
        available += len(chunk)
        if available < needed:
            continue
        data, start = b"".join(pending), 0
        while available >= (needed := size_of(data[start : start + 4]) if available >= 4 else 4):
            yield data[start : start + needed]
            start, available = start + needed, available - needed
        pending = [data[start:]]
    if available:
        raise DamageError("its data is truncated")
