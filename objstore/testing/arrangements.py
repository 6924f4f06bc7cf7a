"""Test server controls beyond S3: resetting content, injecting errors and delays, setting the time, and listing requests."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

__all__ = ["Arrangements", "SeenRequest"]

_MILLISECOND: Final = timedelta(milliseconds=1)
_ADVANCE_MAX: Final = timedelta(days=365_000)
"""The limit for the sum of all advances, about 1,000 years."""


class SeenRequest(NamedTuple):
    """A request that the server handled. The status is 0 if the connection was dropped without a response."""

    operation: str
    bucket: str | None
    key: str | None
    status: int


class Arrangements(ABC):
    """Test controls of `S3Server`: snapshots, fault injection and time. They are not available with `--workers`."""

    _advanced = timedelta(0)
    """The sum of all calls of `advance_time`. It is kept here so that it survives a restart of the server."""
    _latest_snapshot: int | None = None
    """The number of the snapshot that `rollback` restores, or None before the first one."""

    @abstractmethod
    def ask(self, what: str, **arguments: Any) -> Any:
        """Send the control command named `what` to the server process, and return its result. Raises `ServerFailed`."""

    def reset(self) -> None:
        """Restore the initial content: the buckets in `buckets`, what `setup_file` declares, and the objects in `seed`."""
        self.ask("reset")

    def snapshot(self) -> int:
        """Take a snapshot of all buckets and objects for `rollback`, and return its number for `restore`."""
        number: int = self.ask("snapshot")
        self._latest_snapshot = number
        return number

    def restore(self, snapshot: int) -> None:
        """Restore a snapshot. A snapshot can be restored any number of times."""
        self.ask("restore", number=snapshot)

    def rollback(self) -> None:
        """Restore the latest snapshot. This takes milliseconds if only a few unversioned objects have changed."""
        if self._latest_snapshot is None:
            raise ValueError("there is no snapshot to roll back to: call snapshot() first")
        self.restore(self._latest_snapshot)

    @property
    def requests(self) -> list[SeenRequest]:
        """The last 10,000 S3 requests since the start or since `calm`, in the order of their responses."""
        return [SeenRequest(*fields) for fields in self.ask("requests")]

    @property
    def unused_faults(self) -> list[tuple[str, str | None, str | None]]:
        """The operation, bucket and key of each injected fault that no request has triggered."""
        return [tuple(target) for target in self.ask("unused_faults")]

    def fail(
        self,
        operation: str,
        error: str | type[Exception],
        *,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Make an operation fail `times` times, or until `calm`. Note that SDKs retry 5xx errors automatically.

        `operation` is a name such as `PutObject`, or `*` for all. `error` is an S3 error code such as `SlowDown`, or a class
        from `objstore.model.errors`. With `key`, DeleteObjects reports the error for that key and deletes the others.
        """
        code = error if isinstance(error, str) else error.__name__
        self._add_fault(operation, times, bucket, key, error=code)

    def delay(
        self,
        operation: str,
        seconds: float,
        *,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Delay an operation before the server processes it."""
        self._add_fault(operation, times, bucket, key, delay_s=float(seconds))

    def cut(
        self,
        operation: str,
        *,
        after_bytes: int = 0,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Drop the connection after `after_bytes` of the response body. With 0, the request is not processed at all.

        A shorter body loses its last byte, and a response without a body is lost entirely.
        """
        self._add_fault(operation, times, bucket, key, cut_after_bytes=after_bytes)

    def lose_response(
        self,
        operation: str,
        *,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Process the request, then drop the connection without a response."""
        self._add_fault(operation, times, bucket, key, loses_response=True)

    def calm(self) -> None:
        """Remove all injected faults, clear the request list, and return to real time."""
        self.ask("calm")
        self._advanced = timedelta(0)

    def advance_time(
        self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0
    ) -> None:
        """Move the server's clock forward until `calm`, and return when every lifecycle action that is due has been carried out.

        Each action runs at its own time, so one long advance has the same result as many short ones.
        Retention periods end by the new time, and new objects are dated by it. Clients keep signing with the real time.
        Without arguments, this only waits for the actions that are due already.
        """
        step = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
        total = self._advanced + step
        if step < timedelta(0) or total > _ADVANCE_MAX:
            raise ValueError("time can only advance, by at most 1,000 years; calm() resets it")
        start_ms = self._advanced // _MILLISECOND
        total_ms = total // _MILLISECOND
        # The first command can reject the advance. The second moves the clock even if it reports a failed action.
        self.ask("prepare_advance", start_ms=start_ms, total_ms=total_ms)
        self._advanced = total
        self.ask("advance", total_ms=total_ms)

    def now(self) -> datetime:
        """Return the server's time in UTC. Use it to compute retention dates after `advance_time`."""
        milliseconds: int = self.ask("now")
        return datetime.fromtimestamp(0, UTC) + milliseconds * _MILLISECOND

    def set_time(self, now: datetime | None) -> None:
        """Freeze the server's clock, or return to real time with None. Request signatures must be within 15 minutes of it."""
        now_ms = None if now is None else round(now.timestamp() * 1000)
        self.ask("time", at=now_ms, follows=False)

    def follow_time(self) -> None:
        """Set the server's clock from the signature date of each request. Use this in tests that freeze the client's time."""
        self.ask("time", at=None, follows=True)

    def _add_fault(
        self, operation: str, times: int | None, bucket: str | None, key: str | None, **effect: Any
    ) -> None:
        """Send a fault rule to the server. `effect` has the fields of `process.faults.FaultRule` that say what happens."""
        self.ask("arrange", operation=operation, times=times, bucket=bucket, key=key, **effect)
