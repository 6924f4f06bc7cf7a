"""Signals and the controlling terminal. Windows has neither signal masks nor SIGHUP."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

__all__ = [
    "HANG_UP_SIGNALS",
    "STOP_SIGNALS",
    "command_of_job",
    "has_terminal",
    "restart_interrupted_calls",
    "set_signal_mask",
    "take_over_signals",
]


_OPTIONAL: Final = signal.Signals.__members__
STOP_SIGNALS: Final = tuple(
    _OPTIONAL[name] for name in ("SIGTERM", "SIGINT", "SIGBREAK") if name in _OPTIONAL
)
"""The signals that ask a process to stop. Windows sends SIGBREAK for Ctrl-Break."""
HANG_UP_SIGNALS: Final = tuple(_OPTIONAL[name] for name in ("SIGHUP",) if name in _OPTIONAL)


def set_signal_mask(blocked: Iterable[int]) -> Iterable[int]:
    """Set the signals that the calling thread blocks, and return those that it blocked before."""
    if sys.platform == "win32":
        return ()
    return signal.pthread_sigmask(signal.SIG_SETMASK, blocked)


def take_over_signals(numbers: Iterable[int]) -> None:
    """Make the calling thread receive pending signals. Linux assigns them to the main thread even if a drive blocks it."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)


def restart_interrupted_calls(number: int) -> None:
    """Make system calls continue after a signal, instead of failing with `EINTR`."""
    if sys.platform != "win32":
        signal.siginterrupt(number, False)


def has_terminal() -> bool:
    """Return whether this process has a controlling terminal."""
    if sys.platform == "win32":
        return False
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK))
    except OSError:
        return False
    return True


def command_of_job() -> bytes | None:
    """Return the parent's command line if it is in the same job on this terminal. Only Linux can tell."""
    if sys.platform == "win32":
        return None
    try:
        os.tcgetpgrp(0)  # Process groups tell nothing unless this is the controlling terminal.
        parent = Path(f"/proc/{os.getppid()}/cmdline").read_bytes()
        return parent if os.getpgid(os.getppid()) == os.getpgrp() else None
    except OSError:
        return None
