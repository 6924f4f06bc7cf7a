"""Watching and killing a process by its ID, on Linux, macOS and Windows."""

from __future__ import annotations

import os
import signal
import sys
from pathlib import Path

__all__ = ["is_running", "kill"]

if sys.platform == "win32":
    import _winapi

    def is_running(pid: int) -> bool:
        try:
            process = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
        except OSError:
            return False
        try:
            return _winapi.WaitForSingleObject(process, 0) == _winapi.WAIT_TIMEOUT
        finally:
            _winapi.CloseHandle(process)

    def kill(pid: int) -> None:
        os.kill(pid, signal.SIGTERM)  # calls TerminateProcess

else:

    def is_running(pid: int) -> bool:
        """Return whether a process exists and is no zombie. In a container, orphans may never be reaped."""
        try:
            os.kill(pid, 0)
            return sys.platform != "linux" or ") Z " not in Path(f"/proc/{pid}/stat").read_text()
        except (ProcessLookupError, FileNotFoundError):
            return False

    def kill(pid: int) -> None:
        os.kill(pid, signal.SIGKILL)
