"""The commands `job ...`, which show and resume background work."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.admin.command import admin_command
from objstore.cli.options import hidden_alias
from objstore.cli.output import echo

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["job", "paused_note", "resume"]

_KINDS: Final = ("lifecycle", "replication", "notifications")


@click.group(short_help="Show background work and its progress, or resume it.")
def job() -> None:
    """Show background work and its progress, or resume it.

    \b
    Examples:
      objstore-node job resume all
    """  # noqa: D301 - what click reads


@admin_command(
    job,
    "resume",
    "Resume the jobs that are paused in a restored backup.\n\n"
    "KIND is lifecycle, replication, notifications or all. Overdue lifecycle actions then delete objects, and waiting changes "
    "go to the targets of the original store. `lifecycle preview` and `target list` show what to expect.",
    "  objstore-node job resume all\n  objstore-node job resume notifications replication",
)
@click.argument(
    "kinds", metavar="KIND...", nargs=-1, required=True, type=click.Choice([*_KINDS, "all"])
)
async def resume_jobs(client: AdminClient, kinds: tuple[str, ...]) -> None:
    response = await client.api("POST", "resume", {"kinds": _KINDS if "all" in kinds else kinds})
    paused = ", ".join(response["paused"])
    echo(f"Still paused: {paused}" if paused else "No jobs are paused.")


resume: Final = hidden_alias(resume_jobs, "resume")


def paused_note(dirs: Sequence[Path]) -> str:
    """Return what `restore` prints about the paused jobs."""
    data = shlex.join(word for directory in dirs for word in ("--data", str(directory)))
    return (
        "Lifecycle, replication and notifications are paused, and unfinished point-in-time restores are cancelled. "
        f"Check the rules and targets, then resume the jobs with: objstore-node job resume all {data}"
    )
