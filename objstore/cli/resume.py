"""The command `resume`, which resumes the paused jobs of a restored backup."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.admin.commands import admin_command
from objstore.cli.output import echo

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["paused_note", "resume"]

_KINDS: Final = ("lifecycle", "replication", "notifications")


@admin_command(
    click.Group(),
    "resume",
    "Resume the jobs that are paused in a restored backup.\n\n"
    "KIND is lifecycle, replication, notifications or all. Overdue lifecycle actions then delete objects, and waiting changes "
    "go to the targets of the original store. `lifecycle preview` and `target list` show what to expect.",
    "  objstore-node resume all\n  objstore-node resume notifications replication",
)
@click.argument(
    "kinds", metavar="KIND...", nargs=-1, required=True, type=click.Choice([*_KINDS, "all"])
)
async def resume(client: AdminClient, kinds: tuple[str, ...]) -> None:
    response = await client.api("POST", "resume", {"kinds": _KINDS if "all" in kinds else kinds})
    paused = ", ".join(response["paused"])
    echo(f"Still paused: {paused}" if paused else "No jobs are paused.")


def paused_note(dirs: Sequence[Path]) -> str:
    """Return what `restore` prints about the paused jobs."""
    data = shlex.join(word for directory in dirs for word in ("--data", str(directory)))
    return (
        "Lifecycle, replication and notifications are paused, and unfinished point-in-time restores are cancelled. "
        f"Check the rules and targets, then resume the jobs with: objstore-node resume all {data}"
    )
