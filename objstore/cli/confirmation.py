"""The question before an irreversible command. A person at a terminal is asked, and a script never is."""

from __future__ import annotations

import os
import signal
import sys
from typing import Final

import click

from objstore.config.text import printable
from objstore.model.startup import EXIT_STARTUP_ERROR
from objstore.operating_system import machine

__all__ = ["confirm", "is_confirmed", "will_ask", "yes_option"]

yes_option: Final = click.option(
    "--yes",
    is_flag=True,
    expose_value=False,
    callback=lambda context, _option, is_given: context.meta.update(yes=is_given),
    help="Do not ask for confirmation. Scripts are never asked.",
)


def is_confirmed() -> bool:
    """Return whether the command has --yes."""
    return bool(click.get_current_context().meta["yes"])


def will_ask() -> bool:
    """Return whether `confirm` asks. If not, a command skips the requests that only its question needs."""
    is_terminal = sys.stdin.isatty() and (sys.stderr.isatty() or sys.stdout.isatty())
    return is_terminal and not is_confirmed() and not _is_run_by_script()


def confirm(consequence: str) -> None:
    """Show what cannot be undone, and end the command unless the user agrees. The command must have `yes_option`."""
    if not will_ask():
        return
    # With asyncio's handler, Ctrl-C would not end the question.
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    if not click.confirm(f"{printable(consequence)} Continue?", err=sys.stderr.isatty()):
        click.echo("Nothing was changed.", err=True)
        click.get_current_context().exit(EXIT_STARTUP_ERROR)
    signal.signal(signal.SIGINT, handler)


def _is_run_by_script() -> bool:
    """Return whether a script that was started on this terminal runs the command.

    An interactive shell gives each command its own process group, and a script does not. Neither does a wrapper such as `sudo`
    or `uv run`, but its own command line contains our arguments.
    """
    parent = machine.command_of_job()
    return parent is not None and not all(os.fsencode(word) in parent for word in sys.argv[1:3])
