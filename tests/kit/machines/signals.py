"""Pausing of a child process."""

from __future__ import annotations

import os
import signal

__all__ = ["pause"]


def pause(pid: int) -> None:
    """Send SIGSTOP and wait until all threads have stopped. On a busy machine they can serve requests after `kill` returns."""
    os.kill(pid, signal.SIGSTOP)
    os.waitpid(pid, os.WUNTRACED)
