"""The launcher of a test server. Run by its path, as `python -P launch.py SHELL_PATH [MODES SCRATCH DIR...]`.

With SHELL_PATH alone, it runs as a fork server (`fork_server`).

Standard input is a channel to the owner process (`owner_link`). It is watched before any slow import, so an
owner that is killed just after the launch leaves nothing behind.

The developer's files must not shadow the server's modules. So the shell's PYTHONPATH is searched last, and the test directory not
at all.
"""

from __future__ import annotations

import gc
import os
import socket
import sys
from importlib import util
from pathlib import Path

__all__ = ["main"]


def main() -> None:
    """Serve until a signal stops the server or the owner exits."""
    _, shell_path, *command = sys.argv
    sys.path.sort(key=lambda entry: entry in shell_path.split(os.pathsep))
    _speed_up_imports()
    _import_own_package()
    from objstore.operating_system import machine  # noqa: PLC0415 - needs the package that was just imported
    from objstore.testing.process.owner_link import OwnerLink  # noqa: PLC0415 - see above

    machine.set_signal_mask(())  # The mask is inherited from the owner's thread.
    owner = OwnerLink.from_standard_input(Path(command[1])) if command else None
    from objstore.testing.process.command import import_rest, run  # noqa: PLC0415 - slow, so the owner is watched first

    if owner is None:
        from objstore.testing.process.fork_server import ForkServer  # noqa: PLC0415 - only this mode needs it

        gc.freeze()  # forks share what is never touched
        os.chdir("/")  # a drive that a test has mounted must not stay busy
        command = ForkServer(socket.socket(fileno=os.dup(0)), import_rest).wait_for_launch()
        owner = OwnerLink.from_standard_input(Path(command[1]))
    modes, _, *words = command
    if "unsynced" in modes.split(","):
        from objstore.testing.process.unsynced import stop_syncing  # noqa: PLC0415 - only this mode needs it

        stop_syncing()
    sys.argv = ["objstore-node", *words]
    run(
        owner,
        is_lenient="lenient" in modes.split(","),
        has_aws_rules="aws_rules" in modes.split(","),
    )


def _speed_up_imports() -> None:
    """Cut the import time, which is most of the startup time, by 20%."""
    gc.disable()  # until the server is ready: imports leave nothing to collect
    sys.modules["rich"] = None  # type: ignore[assignment]  # structlog loads it wherever it is installed, and we do not use it


def _import_own_package() -> None:
    """Import the objstore package that contains this file. The owner may have found it outside this process's `sys.path`."""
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
