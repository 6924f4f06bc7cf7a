"""The launcher of a test server. Run by its path, as `python -P launch.py SHELL_PATH [MODES SCRATCH DIR...]`.

With SHELL_PATH alone, it runs as a fork server (`objstore.testing.rehearsal.mould`).

Standard input is a socket to the owner process (`objstore.testing.rehearsal.owner`). It is watched before any slow import, so an
owner that is killed just after the launch leaves nothing behind.

The developer's files must not shadow the server's modules. So the shell's PYTHONPATH is searched last, and the test directory not
at all.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from importlib import util
from pathlib import Path

__all__ = ["main"]


def main() -> None:
    """Serve until told to end, or until the owner is gone."""
    _, shell_path, *command = sys.argv
    sys.path.sort(key=lambda entry: entry in shell_path.split(os.pathsep))
    # The thread that started this may have blocked some.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    _hurry()
    _take_own_package()
    from objstore.testing.rehearsal.owner import Owner  # noqa: PLC0415 - known only now

    owner = Owner.at_standard_input(Path(command[1])) if command else None
    from objstore.testing.rehearsal.command import import_rest, run  # noqa: PLC0415 - takes its time

    if owner is None:
        from objstore.testing.rehearsal.mould import Mould  # noqa: PLC0415 - if at all

        gc.freeze()  # forks share what is never touched
        os.chdir("/")  # a drive that a test has mounted must not stay busy
        command = Mould(socket.socket(fileno=os.dup(0)), import_rest).await_order()
        owner = Owner.at_standard_input(Path(command[1]))
    modes, _, *words = command
    if "unsynced" in modes.split(","):
        from objstore.testing.rehearsal.unsynced import stop_syncing  # noqa: PLC0415 - if at all

        stop_syncing()
    sys.argv = ["objstore-node", *words]
    run(owner, is_lenient="lenient" in modes.split(","))


def _hurry() -> None:
    """Spare imports a fifth of their time, which is most of a start's."""
    gc.disable()  # until the server is ready: imports leave nothing to collect
    sys.modules["rich"] = None  # type: ignore[assignment]  # structlog loads it wherever it is installed, and we do not use it


def _take_own_package() -> None:
    """Import objstore from where this file is: the owner may have found it where nobody else looks."""
    if "objstore" in sys.modules:
        return
    folder = Path(__file__).resolve().parents[2]
    spec = util.spec_from_file_location(
        "objstore", folder / "__init__.py", submodule_search_locations=[str(folder)]
    )
    if spec is not None and spec.loader is not None:
        module = sys.modules["objstore"] = util.module_from_spec(spec)
        spec.loader.exec_module(module)


if __name__ == "__main__":
    main()
