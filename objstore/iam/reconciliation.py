"""The order of writes and removals that makes identities follow a source: a setup file or a MinIO export."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Generic, NamedTuple, TypeVar

__all__ = ["Reconciled", "reconcile"]

KindT = TypeVar("KindT")


class Reconciled(NamedTuple, Generic[KindT]):
    """One identity that the caller must write or remove."""

    kind: KindT
    name: str
    is_wanted: bool
    """True if the source has the identity, and False if it must be removed."""


def reconcile(
    wanted: Mapping[KindT, Collection[str]],
    owned: Callable[[KindT], Iterable[str]],
    key_holders: Collection[KindT],
) -> Iterator[Reconciled[KindT]]:
    """Yield each identity to write or to remove, in an order that is safe to interrupt.

    `wanted` has the source's names by kind, and lists each kind after those that it refers to. `owned` returns the names of a
    kind that the source has written before. Only those are ever removed. `key_holders` are the kinds that have access keys.
    """

    def removals(kinds: list[KindT]) -> Iterator[Reconciled[KindT]]:
        """Yield the owned identities that have left the source. Each kind precedes those that it refers to."""
        for kind in reversed(kinds):
            for name in sorted(set(owned(kind)) - set(wanted[kind])):
                yield Reconciled(kind, name, is_wanted=False)

    # Key holders are removed first, so that no later failure leaves them access.
    yield from removals([kind for kind in wanted if kind in key_holders])
    for kind, names in wanted.items():
        for name in names:
            yield Reconciled(kind, name, is_wanted=True)
    # The other kinds, such as policies, are removed last, because they may deny something.
    yield from removals([kind for kind in wanted if kind not in key_holders])
