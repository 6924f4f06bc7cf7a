"""Bounded memoization for parsers whose input repeats from request to request, such as a list of header names."""

from __future__ import annotations

from collections.abc import Callable, Sized
from typing import Final, TypeVar

__all__ = ["Memo"]

Key = TypeVar("Key", bound=Sized)
Value = TypeVar("Value")

ENTRIES_MAX: Final = 512


class Memo(dict[Key, Value]):
    """`memo[key]` is `compute(key)`, at the cost of a dictionary lookup if the key was seen before.

    `compute` must be pure and its results immutable. Unauthenticated clients choose the keys, so a key larger than
    `key_size_max` is not stored, and a full memo is emptied. Errors are not stored.
    """

    __slots__ = ("_compute", "_key_size_max", "_size_of")

    def __init__(
        self,
        compute: Callable[[Key], Value],
        *,
        key_size_max: int,
        size_of: Callable[[Key], int] = len,
    ) -> None:
        super().__init__()
        self._compute = compute
        self._key_size_max = key_size_max
        self._size_of = size_of

    def __missing__(self, key: Key) -> Value:
        value = self._compute(key)
        if self._size_of(key) <= self._key_size_max:
            if len(self) >= ENTRIES_MAX:
                self.clear()
            self[key] = value
        return value
