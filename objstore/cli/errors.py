"""Errors of commands, and the terminal output of startup errors.

A failed `cluster` command reports that nothing changed only if that is certain.
"""

from __future__ import annotations

import os
import sys
from typing import Final

import click

from objstore.cli.output import with_store
from objstore.model.startup import EXIT_STARTUP_ERROR, StartupError

__all__ = [
    "KeysRejected",
    "NodeUnavailable",
    "RequestError",
    "UnknownOutcome",
    "print_failure",
    "print_startup_error",
]

EXIT_UNKNOWN_OUTCOME: Final = 3


def print_startup_error(error: StartupError, what: str) -> int:
    """Print the causes and the next step. Return the exit code."""
    click.echo(what, err=True)
    for cause in error.causes:
        click.echo(f"  - {with_store(cause)}", err=True)
    if error.next_step:
        step = with_store(error.next_step)
        click.echo(f"Next step: {step}", err=True)
        if " --" in step and _is_made():
            click.echo(
                'To pass options through `make run`, use: make run ARGS="--address ..."', err=True
            )
    return EXIT_STARTUP_ERROR


def _is_made() -> bool:
    """Return whether `make run` started this process. It passes options only through ARGS."""
    return "MAKELEVEL" in os.environ and sys.argv[0] == ".venv/bin/objstore-node"


class KeysRejected(StartupError):
    """The server responded, and did not accept a command's keys."""


class RequestError(Exception):
    """An error response. `code` is its S3, IAM or admin API error code."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class NodeUnavailable(StartupError):
    """The node did not run the request: it is unreachable, still starting, or too old."""


class UnknownOutcome(StartupError):
    """The node received the request, and then failed or did not respond in time."""


def print_failure(error: StartupError, unchanged: str = "Nothing was changed:") -> int:
    """Print why a command that changes the cluster failed. Return its exit code."""
    if not isinstance(error, UnknownOutcome):
        return print_startup_error(error, unchanged)
    step = "check `objstore-node cluster status`, then repeat the command; repeating it is safe"
    heading = "The command did not finish. The change may have been applied:"
    print_startup_error(StartupError(*error.causes, next_step=step), heading)
    return EXIT_UNKNOWN_OUTCOME
