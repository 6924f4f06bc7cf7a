"""The command line of a test server: `serve` with its usual options and output, plus status reports to the owner."""

from __future__ import annotations

import gc
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from objstore.cli.main import run_command
from objstore.cli.serve import read_settings, serve_command
from objstore.config.platforms import fit_platform
from objstore.config.settings import Settings
from objstore.drive_management.file_limit import connections_that_fit
from objstore.observability.readiness import Readiness
from objstore.observability.versions import versions
from objstore.operating_system.clock import SystemClock
from objstore.replication import isal
from objstore.runtime.lazy_imports import MAIN_PROCESS_MODULES, REQUEST_MODULES, preload
from objstore.server import launch
from objstore.server.serve import run as run_node
from objstore.testing.process.control import ControlHandler
from objstore.testing.process.controlled_clock import ControlledClock
from objstore.testing.process.controlled_node import RESTORES, ControlledNode, open_controlled_node
from objstore.testing.process.lenient import lenient_settings, relax_limits
from objstore.testing.process.owner_link import OwnerLink

__all__ = ["import_rest", "run", "with_connection_limit"]


def run(owner: OwnerLink, *, is_lenient: bool = False, has_aws_rules: bool = False) -> None:
    """Run `serve` with the arguments in `sys.argv` as a test server that `owner` controls, and then end the process."""
    if is_lenient:
        relax_limits()
    serve = partial(_serve, owner, is_lenient=is_lenient, has_aws_rules=has_aws_rules)
    run_command(serve_command(serve))


def import_rest() -> None:
    """In the fork server, load the modules and libraries that each fork would otherwise load during and after its start."""
    preload(REQUEST_MODULES + MAIN_PROCESS_MODULES)
    for backend in ("single", "multidrive"):
        import_module(f"objstore.server.backends.{backend}")
    versions()  # The forks inherit its imports and its cached result.
    with suppress(ImportError):  # A server that needs ISA-L reports it.
        isal.require()
    gc.freeze()  # The forks can then share these memory pages, because the collector never writes to them.


def _serve(
    owner: OwnerLink,
    dirs: tuple[Path, ...],
    config: Path | None,
    *,
    is_lenient: bool,
    has_aws_rules: bool,
    **options: Any,
) -> int:
    """Adapt the settings from the command line to a test server, run it until it stops, and return the exit code."""
    settings = read_settings(dirs, config, options)
    settings = with_connection_limit(settings)
    if not settings.workers:  # The default is one process, because the test controls need that.
        settings = replace(settings, workers=1)
    settings = fit_platform(settings, is_test_server=True)
    if is_lenient:
        settings = lenient_settings(settings, owner.scratch)
    if has_aws_rules:
        from objstore.testing.process.aws_rules import enforce_aws_rules  # noqa: PLC0415 - only this mode needs it

        enforce_aws_rules(settings, owner.scratch / RESTORES)

    def announce(text: str) -> None:
        """Print the banner, and report to the owner that the server is ready."""
        gc.enable()  # `process/launch.py` has disabled it for the time of the imports.
        launch.announce(text)
        owner.send(ready=True, pid=os.getpid())

    return run_node(settings, partial(_open_node_for_owner, owner), announce=announce)


@asynccontextmanager
async def _open_node_for_owner(
    owner: OwnerLink, settings: Settings, readiness: Readiness
) -> AsyncIterator[ControlledNode]:
    """Keep a controlled node open during the block, and let it handle the owner's control requests."""
    clock = ControlledClock(SystemClock())
    async with open_controlled_node(
        settings, readiness, clock=clock, scratch=owner.scratch
    ) as node:
        ControlHandler(owner, node, clock).start()
        yield node


def with_connection_limit(settings: Settings) -> Settings:
    """Return the settings with the connection limit lowered to what the open-file limit allows. Tests need few connections.

    If the open-file limit allows no connection at all, the settings are returned unchanged.
    """
    allowed_connections = connections_that_fit(len(settings.storage.dirs))
    if 0 < allowed_connections < settings.listen.connections_max:
        listen = replace(settings.listen, connections_max=allowed_connections)
        return replace(settings, listen=listen)
    return settings
