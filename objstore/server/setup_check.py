"""Checks a setup file without a store: the planner compares it with an empty, temporary one."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from objstore.config.sources import load_settings
from objstore.observability.logs import configure_logs
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node
from objstore.setup.file import Setup, SetupError, load_setup
from objstore.setup.plan import Plan
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["check_setup_file"]

_ANY_SECRET: Final = "not-read-by-a-check"  # noqa: S105 - nothing is stored with it


def check_setup_file(path: Path) -> list[str]:
    """Return the warnings. Raises `SetupError` if the file is invalid in every store."""
    setup = load_setup(path, lambda _: _ANY_SECRET)
    keys = [key.access_key for _, _, key in setup.file.key_pairs()]
    with ScratchFolder(allow_memory=True) as directory:
        complete = Setup(setup.file, dict.fromkeys(keys, _ANY_SECRET))
        plan = asyncio.run(_compare(complete, directory))
    if plan.problems.invalid:
        raise SetupError(*plan.problems.invalid)
    warnings = [*plan.warnings, *(f"on a new store, {one}." for one in plan.problems.conflicts)]
    if without := [key for key in keys if key not in setup.secrets]:
        warnings.append(f"the key {without[0]} has no secret_key, so it must exist in the store.")
    return warnings


async def _compare(setup: Setup, directory: Path) -> Plan:
    flags = {"dirs": (directory,), "workers": "1", "log_level": "error"}
    settings = load_settings(flags=flags, environ={})
    configure_logs(settings.log)
    async with open_node(settings, clock=SystemClock()) as node:
        return await node.setup_runner().compare(setup)
