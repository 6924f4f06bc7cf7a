"""The server's terminal: hangup detection, and the setup of its output streams.

SIGHUP has two meanings. Closing a terminal sends it to the processes there, which must then exit. Administrators and service
managers send it to reload certificates. The server exits only if it had a terminal at startup and has lost it. Under `nohup`
(SIGHUP is ignored at startup), `setsid` and service managers (no terminal), it always reloads certificates.
"""

from __future__ import annotations

import fcntl
import os
import signal
import stat
from contextlib import suppress
from typing import IO

__all__ = ["StartTerminal", "append_always", "outlast_reloads"]


class StartTerminal:
    """The terminal at the time when this is made; make it before SIGHUP gets a handler."""

    def __init__(self) -> None:
        self._ends_with_it = signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN and _is_there()

    def was_closed(self) -> bool:
        """Tell whether the process should end because its terminal is gone."""
        return self._ends_with_it and not _is_there()


def outlast_reloads() -> None:
    """Take SIGHUP without doing anything where no terminal sends it: a reload may come while the server is being loaded."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL and not _is_there():
        signal.signal(signal.SIGHUP, lambda _number, _frame: None)


def _is_there() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK))
    except OSError:
        return False
    return True


def append_always(stream: IO[str]) -> None:
    """Write at the end of a file, wherever that is: a log that was opened by `>` and emptied since would begin with a hole."""
    with suppress(OSError, ValueError):  # closed, or no file at all
        descriptor = stream.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
            fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_APPEND)
