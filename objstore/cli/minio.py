"""The stand-in for MinIO's program: the hidden command `minio`, and `install-minio`, which writes a launcher for it."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import Final

import click

from objstore import __version__
from objstore.cli.main import Commands, cli
from objstore.cli.options import DIRECTORY, json_option
from objstore.cli.output import echo_response
from objstore.operating_system import machine

__all__ = ["install_minio", "minio"]

_VERSION: Final = f"""minio version RELEASE.2025-01-20T14-49-07Z (stand-in: objstore {__version__})
This is objstore {__version__}, not MinIO. It is tested against that MinIO release."""
"""Test harnesses read a release date from the first line, and skip tests if there is none."""
_HEADER: Final = (
    b"#!/bin/sh\n# Runs objstore as `minio`. Written by `objstore-node install-minio`.\n"
)
_HELP: Final = """Run objstore with the command line of the `minio` program.

\b
Examples:
  objstore-node minio --version
  objstore-node minio server /data
"""
_INSTALL_HELP: Final = """Write a `minio` command that runs objstore, for test suites and scripts that start MinIO.

The command is a shell script in DIR, by default beside objstore-node. Another program named `minio` is never overwritten.
Delete the script to undo this; uninstalling objstore does not.

\b
Examples:
  objstore-node install-minio
  objstore-node install-minio ./test-bin
"""


class _Minio(Commands):
    """A group that lists only `server`, as MinIO does, but runs every command of `objstore-node`."""

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        click.Group.format_commands(self, context, formatter)

    def list_commands(self, _context: click.Context) -> list[str]:
        return ["server"]

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        return cli.get_command(context, name)


@click.group(cls=_Minio, help=_HELP, epilog=f"\b\n{_VERSION}", hidden=True)
@click.version_option(__version__, "-v", "--version", message=_VERSION)
def minio() -> None:
    pass


@click.command(
    help=_INSTALL_HELP, short_help="Put a `minio` command that runs objstore on the PATH."
)
@click.argument("directory", metavar="[DIR]", type=DIRECTORY, required=False)
@json_option
def install_minio(directory: Path | None, *, is_json: bool) -> None:
    program = Path(sys.argv[0]).absolute()
    if not (program.is_file() and os.access(program, os.X_OK)):
        raise click.ClickException("run this through the installed `objstore-node` command")
    launcher = (directory or program.parent).absolute() / "minio"
    try:
        _write(launcher, f'exec {shlex.join([sys.executable, str(program)])} minio "$@"\n')
    except OSError as error:
        raise click.ClickException(f"cannot write {launcher}: {error.strerror}") from error
    echo_response({"path": str(launcher)}, [f"Installed {launcher}"], is_json=is_json)
    paths = [Path(folder, "minio").absolute() for folder in os.get_exec_path()]
    found = [path for path in paths if os.access(path, os.X_OK) and path.is_file()]
    others = [path for path in found if not path.samefile(launcher)]
    if len(others) == len(found):
        click.echo(f"Warning: {launcher.parent} is not on the PATH. Add it at the front.", err=True)
    elif others and others[0] == found[0]:
        click.echo(f"Warning: {others[0]} comes first on the PATH and runs instead.", err=True)
    elif others:
        click.echo(f"Warning: this command now runs instead of {others[0]}.", err=True)


def _write(launcher: Path, line: str) -> None:
    """Create the launcher, or replace an earlier one. Raises `OSError`."""
    launcher.parent.mkdir(parents=True, exist_ok=True)
    if launcher.is_file() and not launcher.is_symlink():
        with launcher.open("rb") as file:
            if file.read(len(_HEADER)) == _HEADER:
                launcher.unlink()
    if os.path.lexists(launcher):
        raise click.ClickException(f"{launcher} exists and was not changed: name another directory")
    with os.fdopen(
        machine.open_file(launcher, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o777), "wb"
    ) as file:
        file.write(_HEADER + os.fsencode(line))
