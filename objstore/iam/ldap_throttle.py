"""The limit on failed LDAP sign-ins. It applies before the bind, so a client over the limit learns nothing about a password."""

from __future__ import annotations

import math
from collections import OrderedDict
from typing import Final

__all__ = ["SignInThrottle"]

_LIMITS: Final = {"pair": (5, 30.0), "name": (20, 15.0), "address": (100, 1.0)}
"""The failures that are allowed at once, and the seconds after which one is forgiven. One address cannot lock out a user."""
_COUNTERS_MAX: Final = 50_000


class SignInThrottle:
    """Leaky buckets in the memory of one process: by user name, by client address, and by both."""

    def __init__(self) -> None:
        self._empty_at_s: OrderedDict[tuple[str, ...], float] = OrderedDict()

    def wait_s(self, name: str, address: str, now_s: float) -> int:
        """Return how long a client must wait before its next attempt."""
        waits = [0.0]
        for key in _keys(name, address):
            count, every_s = _LIMITS[key[0]]
            waits.append(self._empty_at_s.get(key, now_s) - now_s - (count - 1) * every_s)
        return math.ceil(max(waits))

    def failed(self, name: str, address: str, now_s: float) -> None:
        for key in _keys(name, address):
            empty_at_s = max(now_s, self._empty_at_s.pop(key, now_s))
            self._empty_at_s[key] = empty_at_s + _LIMITS[key[0]][1]
        while len(self._empty_at_s) > _COUNTERS_MAX:
            self._empty_at_s.popitem(last=False)


def _keys(name: str, address: str) -> tuple[tuple[str, ...], ...]:
    return ("pair", name, address), ("name", name), ("address", address)
