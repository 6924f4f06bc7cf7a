"""Immediate process exit after a failed catalog commit."""

from __future__ import annotations

import os
from typing import Final

import structlog

__all__ = ["end_process"]

EXIT_CATALOG_FAILED: Final = 3
_log = structlog.get_logger("objstore.node")


def end_process(failure: Exception) -> None:
    """End at once after a failed commit: what is durable is decided by recovery, not by this process (trap T11)."""
    step = "check the mounts, quotas and free space of the data directories, then start the server again"
    _log.critical("catalogue_failed", cause=str(failure), next_step=step, exc_info=failure)
    os._exit(EXIT_CATALOG_FAILED)
