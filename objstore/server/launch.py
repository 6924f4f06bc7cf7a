"""The steps of a server process between its command line and `serve.run`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from objstore.config.platforms import fit_platform
from objstore.config.settings import Settings
from objstore.config.validation import check
from objstore.model.startup import StartupError
from objstore.observability.logs import configure_logs, startup_errors_logged
from objstore.observability.nonblocking_output import NonBlockingOutput
from objstore.operating_system import machine
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import log_late_directories

if TYPE_CHECKING:
    from objstore.observability.health import Readiness
    from objstore.server.node import Node

__all__ = ["NodeOpener", "announce", "plain_opener", "prepare_start", "run_server"]

NodeOpener: TypeAlias = Callable[[Settings, "Readiness"], AbstractAsyncContextManager["Node"]]


def plain_opener() -> NodeOpener:
    from objstore.server.node import open_node  # noqa: PLC0415

    return partial(open_node, clock=SystemClock())


def run_server(settings: Settings, open_node: NodeOpener, *, started_s: float) -> int:
    """Serve until a signal arrives, and return the exit code."""
    from objstore.server.serve import run  # noqa: PLC0415

    settings = fit_platform(settings)
    with startup_errors_logged(settings.log):
        if settings.throwaway:
            from objstore.testing.process.throwaway import throwaway_node  # noqa: PLC0415

            settings, open_node = throwaway_node(settings, open_node)
        return run(settings, open_node, announce=announce, started_s=started_s)


def prepare_start(settings: Settings, command: str = "serve") -> None:
    """Open the log and validate the settings. Raises `StartupError`."""
    for stream in filter(None, (sys.stdout, sys.stderr)):
        machine.append_always(stream)
    configure_logs(settings.log)
    log_late_directories()
    if settings.throwaway:
        from objstore.testing.process.throwaway import relax_limits  # noqa: PLC0415

        relax_limits()
    with startup_errors_logged(settings.log):
        if problems := check(settings):
            raise StartupError(*problems, next_step=f"see `objstore-node {command} --help`")


def announce(text: str) -> None:
    """Show a text at the terminal, as long as there is one."""
    output = NonBlockingOutput(sys.stdout)
    output.write(f"{text}\n")
    output.flush()
