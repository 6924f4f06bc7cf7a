"""The server's terminal: detection of a hangup.

SIGHUP has two meanings. Closing a terminal sends it to the processes there, which must then exit. Administrators and service
managers send it to reload certificates. The server exits only if it had a terminal at startup and has lost it. Under `nohup`
(SIGHUP is ignored at startup), `setsid` and service managers (no terminal), it always reloads certificates.
"""

from __future__ import annotations

import signal

from objstore.operating_system import machine

__all__ = ["StartTerminal", "outlast_reloads"]


class StartTerminal:
    """The terminal at the time when this is made; make it before SIGHUP gets a handler."""

    def __init__(self) -> None:
        is_ignored = signal.SIG_IGN in map(signal.getsignal, machine.HANG_UP_SIGNALS)
        self._ends_with_it = not is_ignored and machine.has_terminal()

    def was_closed(self) -> bool:
        """Tell whether the process should end because its terminal is gone."""
        return self._ends_with_it and not machine.has_terminal()


def outlast_reloads() -> None:
    """Take SIGHUP without doing anything where no terminal sends it: a reload may come while the server is being loaded."""
    for number in machine.HANG_UP_SIGNALS:
        if signal.getsignal(number) is signal.SIG_DFL and not machine.has_terminal():
            signal.signal(number, lambda _number, _frame: None)
