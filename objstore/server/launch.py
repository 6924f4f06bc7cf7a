"""The steps of a server process between its command line and `serve.run`: `prepare_start`, and then `run_server`.

The server's own modules are imported only after the settings have passed their checks, so that a mistake is reported at once.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

import structlog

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
    from objstore.observability.readiness import Readiness
    from objstore.server.node import Node

__all__ = [
    "NodeOpener",
    "announce",
    "plain_opener",
    "prepare_start",
    "run_server",
    "warn_of_minio_variables",
]

NodeOpener: TypeAlias = Callable[[Settings, "Readiness"], AbstractAsyncContextManager["Node"]]
"""Keeps a node open for the length of a block. The takeover from MinIO and the throwaway server each wrap another opener."""

_MINIO_VARIABLES: Final = (
    "MINIO_ROOT_USER",
    "MINIO_ROOT_USER_FILE",
    "MINIO_ACCESS_KEY",
    "MINIO_ACCESS_KEY_FILE",
    "MINIO_VOLUMES",
    "MINIO_OPTS",
    "MINIO_CONFIG_ENV_FILE",
    "MINIO_DEFAULT_BUCKETS",
)
"""Variables that show that the operator expects MinIO's behavior."""


def prepare_start(settings: Settings, command: str = "serve") -> None:
    """Open the log and validate the settings. Raises `StartupError`, whose next step is the help of `command`."""
    for stream in (sys.stdout, sys.stderr):
        if stream:
            machine.append_always(stream)
    configure_logs(settings.log)
    log_late_directories()
    if settings.throwaway:
        from objstore.testing.process.throwaway import relax_limits  # noqa: PLC0415 - only this mode uses the test kit

        relax_limits()
    with startup_errors_logged(settings.log):
        problems = check(settings)
        if problems:
            raise StartupError(*problems, next_step=f"see `objstore-node {command} --help`")


def warn_of_minio_variables() -> None:
    """Log a warning if the environment is meant for MinIO. This is for `serve`, which does not read such variables."""
    names = [name for name in _MINIO_VARIABLES if os.environ.get(name)]
    if names:
        structlog.get_logger("objstore.serve").warning(
            "minio_variables_ignored",
            variables=names,
            hint="`serve` ignores MINIO_* variables; `objstore-node server` reads them",
        )


def plain_opener() -> NodeOpener:
    """Return the opener of an ordinary node, which uses the system's clock."""
    from objstore.server.node import open_node  # noqa: PLC0415 - see the module docstring

    return partial(open_node, clock=SystemClock())


def run_server(settings: Settings, open_node: NodeOpener, *, started_s: float) -> int:
    """Serve the node that `open_node` opens until a signal arrives, and return the exit code. Raises `StartupError`.

    `started_s` is the monotonic time from which the banner counts the duration of the start.
    """
    from objstore.server.serve import run  # noqa: PLC0415 - see the module docstring

    settings = fit_platform(settings)
    with startup_errors_logged(settings.log):
        if settings.throwaway:
            from objstore.testing.process.throwaway import throwaway_node  # noqa: PLC0415 - only this mode uses the test kit

            settings, open_node = throwaway_node(settings, open_node)
        return run(settings, open_node, announce=announce, started_s=started_s)


def announce(text: str) -> None:
    """Write a text, such as the banner, to standard output. A closed or stalled terminal does not stop the server."""
    output = NonBlockingOutput(sys.stdout)
    output.write(f"{text}\n")
    output.flush()
