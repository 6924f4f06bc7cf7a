"""The launcher of a test server. Run by its path, as `python -P launch.py PYTHONPATH [MODES SCRATCH DIR...]`.

The first argument is the PYTHONPATH of the developer's shell. With that alone, this runs as a fork server (`fork_server`).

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
    """Run a test server until a signal stops it or its owner exits. Without server arguments, run the fork server."""
    _, shell_pythonpath, *server_arguments = sys.argv
    # The directories of the developer's PYTHONPATH go to the end of `sys.path`, so they cannot shadow the server's modules.
    _search_last(shell_pythonpath.split(os.pathsep))
    _speed_up_imports()
    _import_own_package()
    from objstore.operating_system import machine  # noqa: PLC0415 - needs the package that was just imported

    machine.set_signal_mask(())  # The mask is inherited from the owner's thread.
    if not server_arguments:
        server_arguments = _wait_for_fork()
    _run_server(server_arguments)


def _wait_for_fork() -> list[str]:
    """Import the server, and run the fork server on standard input. Return only in a fork, with that server's arguments."""
    from objstore.testing.process.command import import_rest  # noqa: PLC0415 - see `main`
    from objstore.testing.process.fork_server import ForkServer  # noqa: PLC0415 - only this mode needs it

    gc.freeze()  # The forks can then share these memory pages, because the collector never writes to them.
    os.chdir("/")  # A drive that a test has mounted must not stay busy.
    listener = socket.socket(fileno=os.dup(0))
    return ForkServer(listener, import_rest).wait_for_launch()


def _run_server(server_arguments: list[str]) -> None:
    """Run one test server. The arguments are its comma-separated modes, its scratch directory, and those of `serve`."""
    from objstore.testing.process.owner_link import OwnerLink  # noqa: PLC0415 - see `main`

    modes_argument, scratch, *serve_arguments = server_arguments
    modes = modes_argument.split(",")
    owner = OwnerLink.from_standard_input(Path(scratch))
    from objstore.testing.process.command import run  # noqa: PLC0415 - slow, so the owner is watched first

    if "unsynced" in modes:
        from objstore.testing.process.unsynced import stop_syncing  # noqa: PLC0415 - only this mode needs it

        stop_syncing()
    sys.argv = ["objstore-node", *serve_arguments]
    run(owner, is_lenient="lenient" in modes, has_aws_rules="aws_rules" in modes)


def _search_last(directories: list[str]) -> None:
    """Move these directories to the end of `sys.path`, so that their files cannot shadow the server's modules."""
    first = [entry for entry in sys.path if entry not in directories]
    last = [entry for entry in sys.path if entry in directories]
    sys.path[:] = first + last


def _speed_up_imports() -> None:
    """Pause garbage collection and block an unused import. This cuts the import time, which is most of a start, by 20%."""
    gc.disable()  # Imports leave nothing to collect. `command` enables it again when the server is ready.
    # structlog imports rich wherever it is installed, and the server does not use it. None makes that import fail.
    sys.modules["rich"] = None  # type: ignore[assignment]  # the import system accepts None


def _import_own_package() -> None:
    """Import the objstore package that contains this file. The owner may have found it outside this process's `sys.path`."""
    if "objstore" in sys.modules:
        return
    folder = Path(__file__).resolve().parents[2]
    spec = util.spec_from_file_location(
        "objstore", folder / "__init__.py", submodule_search_locations=[str(folder)]
    )
    if spec is not None and spec.loader is not None:
        module = util.module_from_spec(spec)
        sys.modules["objstore"] = module
        spec.loader.exec_module(module)


if __name__ == "__main__":
    main()
