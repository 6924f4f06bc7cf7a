"""Trace hooks for the layers below the gateway. Without an installed tracer, each costs one comparison and an empty `with` block.

`objstore.observability.otel` implements `Tracer`. This module imports no part of OpenTelemetry.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import Final, Literal, Protocol, TypeAlias

__all__ = ["Kind", "Tracer", "install", "remote_span", "span", "traceparent"]

Kind: TypeAlias = Literal["internal", "client"]

_NO_SPAN: Final = nullcontext()


class Tracer(Protocol):
    """See the functions of the same names."""

    def span(self, name: str, kind: Kind, drive: str) -> AbstractContextManager[object]: ...

    def remote_span(self, name: str, parent: str) -> AbstractContextManager[object]: ...

    def traceparent(self) -> str: ...


_tracer: Tracer | None = None


def install(tracer: Tracer | None) -> None:
    """Set the tracer of this process."""
    global _tracer  # noqa: PLW0603 - one per process, like the log configuration
    _tracer = tracer


def span(name: str, kind: Kind = "internal", drive: str = "") -> AbstractContextManager[object]:
    """Record a block as a child of the current span. Outside a sampled request, record nothing."""
    return _NO_SPAN if _tracer is None else _tracer.span(name, kind, drive)


def remote_span(name: str, parent: str) -> AbstractContextManager[object]:
    """Record an RPC handler under the `traceparent` that the caller sent, if it sent one."""
    return _NO_SPAN if _tracer is None or not parent else _tracer.remote_span(name, parent)


def traceparent() -> str:
    """Return the W3C `traceparent` of the current span, or an empty string outside a sampled request."""
    return "" if _tracer is None else _tracer.traceparent()
