"""Test server controls beyond S3: resetting content, injecting errors and delays, setting the time, and listing requests."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import datetime
from typing import Any, NamedTuple

__all__ = ["Arrangements", "SeenRequest"]


class SeenRequest(NamedTuple):
    """A request that the server answered; status 0 where the connection was cut instead."""

    operation: str
    bucket: str | None
    key: str | None
    status: int


class Arrangements(ABC):
    """The abilities of a server of the test kit. None of them is there with `--workers`."""

    @abstractmethod
    def ask(self, what: str, **arguments: Any) -> Any:
        """Ask the server process for something that S3 has no request for. Raises `ServerFailed`."""

    def reset(self) -> None:
        """Return to the content of the start: buckets that were named then, and what was sown."""
        self.ask("reset")

    def snapshot(self) -> int:
        """Keep all buckets and objects as they are now; return the number for `restore`."""
        number: int = self.ask("snapshot")
        return number

    def restore(self, snapshot: int) -> None:
        """Bring back what `snapshot` kept, as often as you like."""
        self.ask("restore", number=snapshot)

    @property
    def requests(self) -> list[SeenRequest]:
        """The S3 requests since the start or `calm`, in the order of their answers; the last 10,000."""
        return [SeenRequest(*seen) for seen in self.ask("requests")]

    def fail(
        self,
        operation: str,
        error: str | type[Exception],
        *,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Answer an operation with an error, so many times or until `calm`; SDKs try again by themselves after a 5xx.

        `operation` is a name as `PutObject`, or `*`; `error` a code of S3, as `SlowDown`, or a class of `objstore.model.errors`.
        """
        code = error if isinstance(error, str) else error.__name__
        self._arrange(operation, times, bucket, key, error=code)

    def delay(
        self,
        operation: str,
        seconds: float,
        *,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Let an operation wait before anything is done for it."""
        self._arrange(operation, times, bucket, key, delay_s=float(seconds))

    def cut(
        self,
        operation: str,
        *,
        after_bytes: int = 0,
        times: int | None = None,
        bucket: str | None = None,
        key: str | None = None,
    ) -> None:
        """Cut the connection after so many bytes of the answer's body; at 0 nothing is done and nothing answered."""
        self._arrange(operation, times, bucket, key, cut_after_bytes=after_bytes)

    def calm(self) -> None:
        """Take back everything that was arranged, forget the requests, and let time be real."""
        self.ask("calm")

    def set_time(self, now: datetime | None) -> None:
        """Let the server's time stand still at a moment; None makes it real. Clients must sign within 15 minutes of it."""
        at = None if now is None else round(now.timestamp() * 1000)
        self.ask("time", at=at, follows=False)

    def follow_time(self) -> None:
        """Let the date that a client signed be the server's time, until the next request: for tests that freeze time."""
        self.ask("time", at=None, follows=True)

    def _arrange(
        self, operation: str, times: int | None, bucket: str | None, key: str | None, **what: Any
    ) -> None:
        self.ask("arrange", operation=operation, times=times, bucket=bucket, key=key, **what)
