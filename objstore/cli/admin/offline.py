"""The admin commands that only read. On a stopped store, their changes to the control store are discarded."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

__all__ = ["is_reading"]

_READING: Final = frozenset(
    {
        *("access denied", "access explain", "account list", "bucket list", "key list"),
        *("lifecycle preview", "locate", "master-keys list", "master-keys status", "pitr status"),
        *("policy list", "reports status", "scrub list", "scrub status", "search", "share list"),
        *("status", "target list", "target test", "user list", "watch"),
    }
)


def is_reading(command: str, arguments: Mapping[str, object]) -> bool:
    """Return whether a command line is a reading command or a dry run."""
    return command in _READING or bool(arguments.get("dry_run"))
