"""The command line and the inherited environment of a test server process."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

__all__ = ["command_line", "inherited_environment"]

_LAUNCH: Final = Path(__file__).with_name("process") / "launch.py"
_NOT_FOR_SERVERS: Final = (
    "OBJSTORE_",
    "COVERAGE_PROCESS_",
    "COV_CORE_",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
    "PYTHON",
)
"""Beginnings of names in a shell's environment that are meant for other processes than ours."""
_WHERE_MODULES_ARE: Final = (
    "PYTHONPATH",
    "PYTHONUSERBASE",
    "PYTHONNOUSERSITE",
    "PYTHONPYCACHEPREFIX",
    "PYTHONDONTWRITEBYTECODE",
)
"""What a server has of the settings for Python; others trace memory, debug or warn, and make it slow or talkative."""


def command_line(*, knows_path: bool = True) -> list[str]:
    """Return how the program is started; `knows_path` where PYTHONPATH is that of the shell, which is looked through last."""
    shell_path = os.environ.get("PYTHONPATH", "") if knows_path else ""
    return [sys.executable, "-P", str(_LAUNCH), shell_path]


def inherited_environment() -> dict[str, str]:
    """Return the environment of this process without what is meant for others."""
    return {
        name: value
        for name, value in os.environ.items()
        if name in _WHERE_MODULES_ARE or not name.startswith(_NOT_FOR_SERVERS)
    }
