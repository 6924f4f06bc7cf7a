"""The entry point of `objstore-node`, which installs signal handlers before any slow import.

The first process of a container receives only the signals that it handles, so a container stopped in its first second would
otherwise run until it is killed. Python's default response to Ctrl-C would be a traceback from an import.

Standard streams that the parent process closed are redirected to the null device, so that output cannot end up in the next file
that is opened.
"""

from __future__ import annotations

import gc
import os
import signal
import sys

from objstore.cli.eval_guard import prints_for_eval, run_guarded

__all__ = ["main"]

_SIGNALLED = 128
_YOUNG_OBJECTS_MAX = 300_000
"""A start creates about 100,000 objects and almost no garbage. One collection would add 10% to its time."""


def main() -> None:
    """Run the command line. A signal during the imports ends the process at once."""
    _fill_streams()
    gc.set_threshold(_YOUNG_OBJECTS_MAX)
    sys.modules["rich"] = None  # type: ignore[assignment]  # structlog loads it if it is installed, and we do not use it
    is_first = os.getpid() == 1
    for number in (signal.SIGTERM, signal.SIGINT):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _end if is_first else signal.SIG_DFL)
    if prints_for_eval(sys.argv[1:]):
        run_guarded(_run)
    else:
        _run()


def _run() -> None:
    from objstore.server.process.terminal import outlast_reloads  # noqa: PLC0415 - see the module docstring

    outlast_reloads()
    try:
        from objstore.cli.main import main as run  # noqa: PLC0415 - see the module docstring
    except ModuleNotFoundError as error:
        sys.exit(
            f"This command needs the package {error.name}, which is not installed in {sys.prefix}.\n"
            "Next step: install objstore with its dependencies, here or in an environment of its own"
        )
    run()


def _fill_streams() -> None:
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            nowhere = os.open(os.devnull, os.O_RDWR)  # the lowest free number: this one
            os.set_inheritable(nowhere, True)
            setattr(sys, name, os.fdopen(nowhere, "w" if number else "r"))


def _end(number: int, _frame: object) -> None:
    os._exit(_SIGNALLED + number)
