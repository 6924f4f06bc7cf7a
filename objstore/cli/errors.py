"""Terminal output of startup errors."""

from __future__ import annotations

import os
import shutil
import sys

import click

from objstore.model.startup import EXIT_STARTUP_ERROR, StartupError

__all__ = ["print_startup_error"]


def print_startup_error(error: StartupError, what: str) -> int:
    """Print the causes and the next step. Return the exit code."""
    click.echo(what, err=True)
    for cause in error.causes:
        click.echo(f"  - {cause}", err=True)
    if error.next_step:
        step = error.next_step.replace("`objstore-node ", f"`{_as_typed()} ")
        click.echo(f"Next step: {step}", err=True)
        if " --" in step and _is_made():
            click.echo(
                'To pass options through `make run`, use: make run ARGS="--address ..."', err=True
            )
    return EXIT_STARTUP_ERROR


def _is_made() -> bool:
    """Return whether `make run` started this process. It passes options only through ARGS."""
    return "MAKELEVEL" in os.environ and sys.argv[0] == ".venv/bin/objstore-node"


def _as_typed() -> str:
    """Return the name that runs this program from the user's shell: its path, unless it is on PATH."""
    if shutil.which("objstore-node"):
        return "objstore-node"
    try:
        return os.path.relpath(sys.argv[0])
    except FileNotFoundError:  # the working directory was deleted
        return sys.argv[0]
