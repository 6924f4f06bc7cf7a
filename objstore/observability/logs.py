"""Structured logging to standard error, formatted for operators or for log collectors.

`info` logs lifecycle events only; `debug` adds one line per request. A call below the chosen level costs well under a
microsecond, because the level is part of the logger's class. Values whose name marks them as secret are always redacted. Repeated
errors are limited to `ALIKE_MAX` lines per minute, so a client that keeps retrying on a full disk cannot also fill the log disk.
"""

from __future__ import annotations

import logging
import sys
from collections import Counter
from collections.abc import Iterator, MutableMapping
from contextlib import contextmanager
from time import monotonic
from typing import IO, Any

import structlog

from objstore.config.settings import LogSettings
from objstore.config.text import printable
from objstore.model.startup import EXIT_STARTUP_ERROR, StartupError
from objstore.observability.nonblocking_output import NonBlockingOutput

__all__ = ["configure_logs", "hide_secrets", "startup_errors_logged"]

_SECRET_WORDS = (
    "secret",
    "password",
    "passphrase",
    "signature",
    "authorization",
    "token",
    "credential",
)
_HIDDEN = "***"
_MULTILINE = frozenset({"event", "exception", "stack"})
ALIKE_MAX = 100
_ALIKE_S = 60.0


def configure_logs(settings: LogSettings, stream: IO[str] | None = None) -> None:
    """Set the process's logging up; called once at start, before anything is logged."""
    target = stream or sys.stderr
    level = logging.getLevelNamesMapping()[settings.log_level.upper()]
    render: list[Any] = [
        structlog.processors.add_log_level,
        *([] if settings.log_level == "debug" else [_Flood()]),
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        hide_secrets,
    ]
    if settings.log_format == "json":
        render += [
            _json_tracebacks(),
            structlog.processors.JSONRenderer(default=str),
        ]
    else:
        render += [
            _escape_values,
            structlog.dev.ConsoleRenderer(
                colors=target.isatty(), exception_formatter=structlog.dev.plain_traceback
            ),
        ]
    structlog.configure(
        processors=render,
        wrapper_class=structlog.make_filtering_bound_logger(level),
        logger_factory=structlog.WriteLoggerFactory(NonBlockingOutput(target)),  # type: ignore[arg-type]  # it writes and flushes
        cache_logger_on_first_use=True,
    )
    _route_standard_logging(level)


@contextmanager
def startup_errors_logged(settings: LogSettings) -> Iterator[None]:
    """End the process with an event for a refused start where the log is for collectors: they lose lines that are no JSON."""
    try:
        yield
    except StartupError as refusal:
        if settings.log_format != "json":
            raise
        structlog.get_logger("objstore.start").error(
            "start_refused", causes=refusal.causes, next_step=refusal.next_step
        )
        raise SystemExit(EXIT_STARTUP_ERROR) from refusal


def hide_secrets(_: Any, __: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Replace the values of names that say "secret"; a processor for structlog."""
    for name in event:
        if name != "event" and any(word in name.lower() for word in _SECRET_WORDS):
            event[name] = _HIDDEN
    return event


def _escape_values(_: Any, __: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Escape control characters in fields, which may hold object keys; a processor for structlog."""
    for name, value in event.items():
        if isinstance(value, str) and name not in _MULTILINE and not value.isprintable():
            event[name] = printable(value)
    return event


class _Flood:
    """Leaves out complaints of one name when there are too many; a processor for structlog."""

    def __init__(self) -> None:
        self._begun_s = 0.0
        self._counts: Counter[str] = Counter()
        """Of this minute, by name."""
        self._left_out: Counter[str] = Counter()

    def __call__(
        self, _: Any, __: str, event: MutableMapping[str, Any]
    ) -> MutableMapping[str, Any]:
        if event["level"] == "info":
            return event
        name = str(event["event"])
        now_s = monotonic()
        if now_s - self._begun_s > _ALIKE_S:
            self._begun_s = now_s
            self._counts.clear()
        self._counts[name] += 1
        if self._counts[name] > ALIKE_MAX:
            self._left_out[name] += 1
            raise structlog.DropEvent
        if left_out := self._left_out.pop(name, 0):
            event["left_out_before"] = left_out
        return event


def _json_tracebacks() -> Any:
    """Tracebacks as data, without the values of local variables: those are keys, signatures and users' data."""
    transformer = structlog.tracebacks.ExceptionDictTransformer(show_locals=False)
    return structlog.processors.ExceptionRenderer(transformer)


class _StandardBridge(logging.Handler):
    """Turns records of libraries that use the standard `logging` into events of ours."""

    def emit(self, record: logging.LogRecord) -> None:
        log = structlog.get_logger(record.name)
        log.log(
            record.levelno,
            "library",
            logger=record.name,
            text=record.getMessage(),
            exc_info=record.exc_info,
        )


def _route_standard_logging(level: int) -> None:
    root = logging.getLogger()
    for handler in [*root.handlers]:
        root.removeHandler(handler)
    root.addHandler(_StandardBridge())
    root.setLevel(max(level, logging.WARNING))
