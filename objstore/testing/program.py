"""The command line and the inherited environment of a test server process."""

from __future__ import annotations

import os
from typing import Final

from objstore.testing.installation import Installation, find_installation

__all__ = ["MINIO_OPTIONS", "command_line", "inherited_environment"]

MINIO_OPTIONS: Final = (
    "--minio-dialect",
    "--signature-v2",
    "--ignore-canned-acls",
    "--list-accessible-buckets",
    "--allow-lock-without-checksum",
    "--ignore-unknown-roles",
)
"""The options with which `serve` accepts and denies the same requests as `server`."""


def command_line(installation: Installation | None = None, *, knows_path: bool = True) -> list[str]:
    """Return the command that runs `process/launch.py` of an installation. The caller appends the server's arguments.

    The last word lists the entries of PYTHONPATH that the server searches last, so that they cannot shadow its modules. Pass
    `knows_path=False` if the server gets a PYTHONPATH of its own instead of this process's. That one is searched first as usual.
    """
    installation = installation or find_installation()
    shell_pythonpath = ""
    if knows_path and installation.is_own:
        shell_pythonpath = os.environ.get("PYTHONPATH", "")
    launcher = installation.package / "testing" / "process" / "launch.py"
    return [installation.python, "-P", str(launcher), shell_pythonpath]


def inherited_environment() -> dict[str, str]:
    """Return the variables that a server of the default installation inherits."""
    return find_installation().environment()
