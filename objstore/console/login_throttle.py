"""Login throttle: delays failed logins exponentially. A correct secret is never delayed, so accounts cannot be locked out."""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, NamedTuple

from objstore.model.instant import Instant

__all__ = ["LoginThrottle"]

_FIRST_S: Final = 0.25
_LONGEST_S: Final = 4.0
_FORGOTTEN_MS: Final = 15 * 60 * 1000
_PAIRS_MAX: Final = 10_000


class _Failures(NamedTuple):
    times: int
    last: Instant


class LoginThrottle:
    """Delays for failed logins, counted per access key and client address."""

    def __init__(self) -> None:
        self._failures: OrderedDict[tuple[str, str], _Failures] = OrderedDict()

    def failed(self, access_key: str, peer: str, now: Instant) -> float:
        """Note a failure; return for how many seconds its answer waits."""
        pair = (access_key[:128], peer)
        before = self._failures.pop(pair, _Failures(0, now))
        count = 1 if now - before.last > _FORGOTTEN_MS else before.times + 1
        self._failures[pair] = _Failures(count, now)
        if len(self._failures) > _PAIRS_MAX:
            self._failures.popitem(last=False)
        return float(min(_LONGEST_S, _FIRST_S * 2 ** min(count - 1, 10)))

    def succeeded(self, access_key: str, peer: str) -> None:
        """Forget the failures."""
        self._failures.pop((access_key[:128], peer), None)
