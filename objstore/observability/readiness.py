"""Node readiness, and the application for `/_/health/live`, `ready`, `cluster` and `/_/metrics` on the S3 port.

`_` is not a valid bucket name, so these paths shadow nothing. `live` succeeds as long as the event loop runs. `ready` returns 503
during startup, while a check fails, and from the start of a drain, so that a load balancer moves on while in-flight requests
finish. The endpoints need no signature and reveal no bucket names or keys.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from enum import Enum
from typing import Any

from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.observability.metrics import Gauge, Metrics
from objstore.runtime.lazy_imports import load
from objstore.runtime.tasks import TaskSupervisor

__all__ = ["NodeState", "Readiness", "health_app"]

ClusterView = Callable[[], Mapping[str, object]]
"""Returns what `/_/health/cluster` shows, as plain JSON values; must not block."""


class NodeState(Enum):
    """Where a node is in its life; only `READY` takes new work."""

    STARTING = "starting"
    READY = "ready"
    DRAINING = "draining"
    STOPPED = "stopped"
    """A command has opened the store, and no server runs."""


class Readiness:
    """The answer to "may I send requests here?", kept by the node and changed only forwards."""

    __slots__ = (
        "_checks",
        "_notices",
        "_on_drain",
        "_remote",
        "private_notices",
        "state",
        "step",
        "tasks",
    )

    def __init__(self) -> None:
        self.state = NodeState.STARTING
        self.step = ""
        """What a start is busy with."""
        self.tasks = TaskSupervisor(StartupError)
        self._checks: dict[str, Callable[[], str]] = {"tasks": self.tasks.problem}
        self._notices: dict[str, Callable[[], str]] = {}
        self.private_notices: dict[str, Callable[[], list[str]]] = {}
        """Warnings that only the health report shows, because they can name buckets and users. These calls block."""
        self._remote: dict[str, Callable[[], bool]] = {}
        self._on_drain: list[Callable[[], None]] = []

    def on_drain(self, callback: Callable[[], None]) -> None:
        """Call back, once, when draining begins."""
        self._on_drain.append(callback)

    def add_check(self, name: str, problem: Callable[[], str]) -> None:
        """Add a quick check that returns what is wrong, or an empty text; called for each question."""
        self._checks[name] = problem

    def remove_check(self, name: str) -> None:
        del self._checks[name]

    def add_notice(
        self, name: str, notice: Callable[[], str], *, is_remote: Callable[[], bool] = lambda: False
    ) -> None:
        """Add a quick call that returns a warning which does not affect readiness, or an empty text.

        `is_remote` returns True while the cause is not on this node.
        """
        self._notices[name] = notice
        self._remote[name] = is_remote

    def remote_notices(self) -> tuple[str, ...]:
        """Return the names of the notices whose cause is not on this node."""
        return tuple(name for name, is_remote in self._remote.items() if is_remote())

    def notices(self) -> dict[str, str]:
        """Return what somebody should do, by name."""
        return {name: text for name, notice in self._notices.items() if (text := notice())}

    def become_ready(self, *, is_serving: bool = True) -> None:
        """Say that all promises of the start are kept; ignored once draining has begun."""
        if self.state is NodeState.STARTING:
            self.state = NodeState.READY if is_serving else NodeState.STOPPED

    def announce_drain(self) -> None:
        """Say that draining is about to begin: whoever asks shall send new work elsewhere, which is still done here."""
        self.state = NodeState.DRAINING

    def begin_drain(self) -> None:
        """Say that no new work is taken any more; later calls change nothing."""
        self.announce_drain()
        while self._on_drain:
            self._on_drain.pop(0)()

    def problems(self) -> dict[str, str]:
        """Return what stands against being ready, by name of check."""
        found = {} if self.state is NodeState.READY else {"state": self.state.value}
        if self.state is NodeState.STARTING and self.step:
            found["step"] = self.step
        for name, problem in self._checks.items():
            if text := problem():
                found[name] = text
        return found


async def _nothing_to_gather() -> None:
    """Stand in where one process has all counters."""


def health_app(
    *,
    readiness: Readiness,
    metrics: Metrics,
    clock: Clock,
    cluster: ClusterView,
    gather: Callable[[], Awaitable[None]] = _nothing_to_gather,
) -> Callable[[Any, Any, Any], Awaitable[None]]:
    """Return the ASGI application for every path that starts with `/_/`.

    `gather` brings `metrics` up to date before they are shown.
    """
    meaning = "1 if the readiness check succeeds."
    metrics.add(Gauge("objstore_ready", meaning, lambda: float(not readiness.problems())))
    started_s = clock.monotonic_s()
    router = None

    async def answer(scope: Any, receive: Any, send: Any) -> None:
        nonlocal router
        if router is None:
            load("starlette.routing")
            from objstore.observability.endpoints import NodeEndpoints  # noqa: PLC0415 - lazy import

            router = NodeEndpoints(
                problems=readiness.problems,
                notices=readiness.notices,
                metrics=metrics,
                uptime_s=lambda: clock.monotonic_s() - started_s,
                cluster=lambda: {"status": readiness.state.value, **cluster()},
                gather=gather,
            ).router()
        await router(scope, receive, send)

    return answer
