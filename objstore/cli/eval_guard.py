"""The output of a failed `snapshot credentials` for a shell that evaluates it.

`eval "$(COMMAND)"` ignores the exit code, so empty output would leave a script with its old credentials. The guard reads the raw
arguments and imports little, because usage errors and signals can end the process before the command starts.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import pairwise

__all__ = ["prints_for_eval", "run_guarded"]

_FAILURE = (
    b"\nexport AWS_ACCESS_KEY_ID=snapshot-credentials-failed AWS_SECRET_ACCESS_KEY=invalid"
    b" AWS_SESSION_TOKEN=invalid; false\n"
)
"""Unset variables would let clients fall back to a profile, and `exit` would close an interactive shell."""
_JSON_FORMATS = {("--format", "json"), ("--format", "credential-process")}


def prints_for_eval(arguments: Sequence[str]) -> bool:
    """Return whether a command line is `snapshot credentials` in the shell format, with its output captured."""
    words = [part for one in arguments for part in one.split("=", 1)]
    if "--json" in words or not _JSON_FORMATS.isdisjoint(pairwise(words)):
        return False
    # A misplaced option with its value may precede the command.
    pairs = pairwise(["", *arguments])
    names = [one for before, one in pairs if one == "snapshot" or "-" not in {one[:1], before[:1]}]
    return names[:2] == ["snapshot", "credentials"] and not os.isatty(1)


def run_guarded(run: Callable[[], None]) -> None:
    """Run the command line. Unless it succeeds, print shell code that invalidates the credentials and fails."""
    _guard(
        signal.SIGTERM, signal.SIGINT
    )  # Every system has these two, so they need not wait for the slow import.
    from objstore.operating_system import machine  # noqa: PLC0415 - see the module docstring

    _guard(*machine.STOP_SIGNALS, *machine.HANG_UP_SIGNALS)
    try:
        run()
    except BaseException as error:
        if not isinstance(error, SystemExit) or error.code:
            _print_failure()
        raise


def _guard(*signals: int) -> None:
    for number in signals:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _end)


def _print_failure() -> None:
    with suppress(OSError):
        os.write(1, _FAILURE)


def _end(number: int, _frame: object) -> None:
    _print_failure()
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)  # A shell stops its script only if the child died of SIGINT.
    os._exit(128 + number)  # The first process of a container survives that.
