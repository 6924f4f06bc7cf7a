"""What to write and remove, and in which order, so that identities follow a source: a setup file or a MinIO export."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TypeVar

__all__ = ["reconcile"]

K = TypeVar("K")


def reconcile(
    wanted: Mapping[K, Collection[str]],
    owned: Callable[[K], Iterable[str]],
    key_holders: Collection[K],
) -> Iterator[tuple[K, str, bool]]:
    """Yield the kind and name of each entity, and whether to write it or else to remove it.

    `wanted` lists each kind after those that it refers to. Only what the source has written before is `owned`, and so removed.
    Key holders go first, so that no later failure leaves them access. The rest go last, because they may deny something.
    """

    def removals(kinds: Iterable[K]) -> Iterator[tuple[K, str, bool]]:
        for kind in reversed([*kinds]):
            yield from ((kind, name, False) for name in sorted({*owned(kind)} - {*wanted[kind]}))

    yield from removals(kind for kind in wanted if kind in key_holders)
    yield from ((kind, name, True) for kind, names in wanted.items() for name in names)
    yield from removals(kind for kind in wanted if kind not in key_holders)
