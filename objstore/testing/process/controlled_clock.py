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
        self._request_time: ContextVar[Instant | None] = ContextVar("request_time", default=None)
        """The time that applies only to the current request or task, or None if it has no time of its own."""
        self.is_following = False
        """Whether the time is the signature date of the latest signed request."""
        self.advanced_ms = 0
        """The offset that `now` adds to the time. Signature checks subtract it again (`signature_time`)."""

    def now(self) -> Instant:
        """Return the current request's own time, else the frozen time, else the real time, in each case plus the advance."""
        base = self._request_time.get()
        if base is None:
            base = self._frozen_at
        if base is None:
            base = self._real.now()
        return Instant(base + self.advanced_ms)

    def monotonic_s(self) -> float:
        return self._real.monotonic_s()

    def freeze(self, at: Instant | None) -> None:
        """Stop the time at `at`, or return to the real time if it is None."""
        self._frozen_at = at
        self.is_following = False

    def follow(self) -> None:
        """From now on, freeze the time at the signature date of each new request. Until the first one, the time is real."""
        self._frozen_at = None
        self.is_following = True

    def observe_signature(self, signed_at: Instant | None, *, is_request_only: bool) -> None:
        """Take the time from a request's signature date, which is None for a request without one.

        With `is_request_only`, the date becomes the time of that request alone. Otherwise it becomes the time of the whole
        server, but only in the mode of `follow`.
        """
        # Always set, because the requests of one connection share a context.
        self._request_time.set(signed_at if is_request_only else None)
        if self.is_following and not is_request_only and signed_at is not None:
            self._frozen_at = signed_at
