"""The entry point of a worker process, which ignores signals before any slow import.

A terminal or a supervisor sends signals to all processes of the server, and the main process decides what they mean.
"""

from __future__ import annotations

import gc
import signal
import sys

from objstore.operating_system import machine

__all__ = ["main"]


def main() -> None:
    for number in (*machine.STOP_SIGNALS, *machine.HANG_UP_SIGNALS):
        signal.signal(number, signal.SIG_IGN)
    gc.disable()  # Imports leave no garbage.
    sys.modules["rich"] = None  # type: ignore[assignment]  # structlog loads it if it is installed, and we do not use it
    from objstore.server.workers.process import run  # noqa: PLC0415 - see the module docstring

    gc.freeze()
    gc.enable()
    run(*sys.argv[1:])


if __name__ == "__main__":
    main()
