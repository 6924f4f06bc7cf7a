"""The command `clock`, which shows the trusted time and accepts a corrected system clock."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from objstore.cli.admin.command import admin_command
from objstore.cli.output import echo

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["clock"]


@admin_command(
    click.Group(),
    "clock",
    "Compare the system clock with the trusted time.\n\n"
    "Object lock and lifecycle rules use the trusted time, which does not follow a jump of the system clock.\n\n"
    "Exit code: 0 the clock is trusted; 1 it is not, or a node did not respond.",
    "  objstore-node clock\n  objstore-node clock --accept",
    reads=lambda given: not given["accepts"],
)
@click.option(
    "--accept",
    "accepts",
    is_flag=True,
    help="Trust the system clock of every node. Retention periods and lifecycle rules follow it at once.",
)
async def clock(client: AdminClient, *, accepts: bool) -> int:
    status = await (
        client.api("POST", "clock/accept", {}) if accepts else client.api("GET", "clock")
    )
    echo(f"System clock  {status['system_time']}")
    echo(f"Trusted time  {status['trusted_time']}")
    if status["problem"]:
        echo(f"Problem: {status['problem']}.")
    for address in status["silent"]:
        echo(f"{address} did not respond. Repeat the command when it is online.")
    return int(bool(status["problem"] or status["silent"]))
