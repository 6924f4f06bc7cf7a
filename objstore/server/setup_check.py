"""The check of a setup file without a store, for `setup check`: the planner compares the file with an empty, temporary store."""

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

_PLACEHOLDER_SECRET: Final = "not-read-by-a-check"  # noqa: S105 - nothing is stored with it


def check_setup_file(path: Path) -> list[str]:
    """Check a setup file without reading its secrets, and return its warnings.

    Raises `SetupError` if the file is invalid in every store. What only an empty store lacks, such as a target, is a warning.
    """
    setup = load_setup(path, read_secret=lambda _: _PLACEHOLDER_SECRET)
    access_keys = [declared.key.access_key for declared in setup.file.key_pairs()]
    # The empty store has no keys, so a key that is declared without a secret needs a placeholder too.
    with_all_secrets = Setup(setup.file, dict.fromkeys(access_keys, _PLACEHOLDER_SECRET))
    with ScratchFolder(allow_memory=True) as directory:
        plan = asyncio.run(_compare_with_empty_store(with_all_secrets, directory))
    if plan.problems.invalid:
        raise SetupError(*plan.problems.invalid)

    warnings = list(plan.warnings)
    warnings += [f"on a new store, {conflict}." for conflict in plan.problems.conflicts]
    keys_without_secret = [key for key in access_keys if key not in setup.secrets]
    if keys_without_secret:
        warnings.append(
            f"the key {keys_without_secret[0]} has no secret_key, so it must exist in the store."
        )
    return warnings


async def _compare_with_empty_store(setup: Setup, directory: Path) -> Plan:
    """Open a new store in the empty directory, and return the plan that the setup would have there, with its problems."""
    flags = {"dirs": (directory,), "workers": "1", "log_level": "error"}
    settings = load_settings(flags=flags, environ={})
    configure_logs(settings.log)
    async with open_node(settings, clock=SystemClock()) as node:
        return await node.setup_runner().compare(setup)
