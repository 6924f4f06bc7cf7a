"""The clocks of a simulated machine: a wall clock that can jump, and a boot clock that cannot."""

from __future__ import annotations

from objstore.model.instant import Instant
from objstore.model.trusted_time import Uptime

__all__ = ["MachineClock"]


class MachineClock:
    """Stands still until it is moved. `at` is the wall time and `real` the true time, in milliseconds."""

    def __init__(self, at: int = 1_750_000_000_000) -> None:
        self.at = self.real = self._booted = at
        self._boots = 0

    def now(self) -> Instant:
        return Instant(self.at)

    def monotonic_s(self) -> float:
        return self.real / 1000

    def uptime(self) -> Uptime:
        return Uptime(f"boot-{self._boots}", self.real - self._booted)

    def run(self, elapsed_ms: int) -> None:
        self.real += elapsed_ms
        self.at += elapsed_ms

    def jump(self, step_ms: int) -> None:
        self.at += step_ms

    def reboot(self, downtime_ms: int) -> None:
        self.run(downtime_ms)
        self._booted = self.real
        self._boots += 1
