"""The error raised when the benchmark cannot run, with its cause and the next step for the user."""

from __future__ import annotations

__all__ = ["BenchError"]


class BenchError(Exception):
    """The benchmark cannot run. The message gives the cause, and `next_step` the remedy."""

    def __init__(self, cause: str, *, next_step: str = "") -> None:
        super().__init__(cause)
        self.cause = cause
        self.next_step = next_step

    def __str__(self) -> str:
        return f"{self.cause}\nNext step: {self.next_step}" if self.next_step else self.cause
