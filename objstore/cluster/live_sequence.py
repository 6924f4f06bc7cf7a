"""A read-only sequence that is computed on each access, for code that keeps a reference to a changing list."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar, overload

__all__ = ["LiveSequence"]

T = TypeVar("T")


class LiveSequence(Sequence[T]):
    """A sequence that calls a function for its contents on every access. A running iteration does not see later changes."""

    def __init__(self, current: Callable[[], Sequence[T]]) -> None:
        self._current = current

    @overload
    def __getitem__(self, index: int) -> T: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[T]: ...

    def __getitem__(self, index: int | slice) -> T | Sequence[T]:
        return self._current()[index]

    def __iter__(self) -> Iterator[T]:
        return iter(self._current())

    def __len__(self) -> int:
        return len(self._current())
