"""The clock of a test server: real, frozen, or following the signature dates of requests, and advanced by any amount."""

from __future__ import annotations

from contextvars import ContextVar

from objstore.model.instant import Clock, Instant

__all__ = ["ControlledClock"]


class ControlledClock:
    """A `Clock` whose wall time a test sets. Durations stay real."""

    def __init__(self, real: Clock) -> None:
        self._real = real
        self._frozen_at: Instant | None = None
        self._of_request: ContextVar[Instant | None] = ContextVar("of_request", default=None)
        self.is_following = False
        """Whether the time is the signature date of the latest signed request."""
        self.advanced_ms = 0
        """Added to the time. Signature checks subtract it again (`signature_time`)."""

    def now(self) -> Instant:
        at = self._of_request.get()
        at = self._frozen_at if at is None else at
        return Instant((self._real.now() if at is None else at) + self.advanced_ms)

    def monotonic_s(self) -> float:
        return self._real.monotonic_s()

    def freeze(self, at: Instant | None) -> None:
        """Stop the time at `at`, or return to the real time if it is None."""
        self._frozen_at = at
        self.is_following = False

    def follow(self) -> None:
        self._frozen_at = None
        self.is_following = True

    def observe_signature(self, signed_at: Instant | None, *, is_request_only: bool) -> None:
        """Record a request's signature date. With `is_request_only`, it is the time of that request alone."""
        # Always set, because the requests of one connection share a context.
        self._of_request.set(signed_at if is_request_only else None)
        if self.is_following and not is_request_only and signed_at is not None:
            self._frozen_at = signed_at
