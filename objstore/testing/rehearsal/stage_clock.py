"""The clock of a test server: real, frozen, or following the signature dates of requests, and advanced by any amount."""

from __future__ import annotations

from contextvars import ContextVar

from objstore.model.instant import Clock, Instant

__all__ = ["StageClock"]


class StageClock:
    """A `Clock` whose wall time a test sets. Durations stay real."""

    def __init__(self, real: Clock) -> None:
        self._real = real
        self._still: Instant | None = None
        self._of_request: ContextVar[Instant | None] = ContextVar("of_request", default=None)
        self.is_following = False
        """Whether the date that a client signed is the time of its request, and stays until the next one."""
        self.advanced_ms = 0
        """Added to the time. Signature checks subtract it again (`signature_time`)."""

    def now(self) -> Instant:
        """See `Clock`."""
        told = self._of_request.get()
        told = self._still if told is None else told
        return Instant((self._real.now() if told is None else told) + self.advanced_ms)

    def monotonic_s(self) -> float:
        """See `Clock`."""
        return self._real.monotonic_s()

    def stand_still(self, at: Instant | None) -> None:
        """Let time stand still, or be real again."""
        self._still = at
        self.is_following = False

    def follow(self) -> None:
        """Take the time from clients."""
        self._still = None
        self.is_following = True

    def hear(self, signed_at: Instant | None, *, is_alone: bool) -> None:
        """Take note of when a request was signed, if anybody follows it; one that `is_alone` is dated for itself."""
        self._of_request.set(
            signed_at if is_alone else None
        )  # requests of a connection share a context
        if self.is_following and not is_alone and signed_at is not None:
            self._still = signed_at
