"""Usage accounting and rate limits for the requests of one process."""

from __future__ import annotations

from typing import Final

__all__ = ["Account", "Accounts"]

PIECE_BYTES_MAX: Final = 1024 * 1024


class Account:
    """The usage and the limits of one tenant in one bucket."""

    __slots__ = ("is_limited", "piece_bytes")

    def __init__(self) -> None:
        self.is_limited = False
        """Whether `pace` must be called."""
        self.piece_bytes = PIECE_BYTES_MAX
        """The most bytes to pass to one call of `pace`. Read it before each piece, because it follows the limit."""

    async def pace(self, requests: float, size_bytes: int, *, may_reject: bool) -> None:
        """Wait until the limits allow the work.

        With `may_reject`, raise `SlowDown` instead of waiting for more than 5 seconds.
        """

    def record(
        self, requests: int, size_bytes: int, cost_s: float, waited_s: float, shed: int = 0
    ) -> None:
        """Count finished work. `waited_s` includes the time in `pace`, and `shed` its rejections."""


class Accounts:
    """The accounts of one process."""

    def __init__(self) -> None:
        self._account = Account()

    def of(self, tenant: str, bucket: str) -> Account:
        """Return the account for an authorized request. `bucket` is empty or exists."""
        del tenant, bucket
        return self._account
