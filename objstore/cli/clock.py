"""The command `clock`, which shows the trusted time and accepts a corrected system clock."""

from __future__ import annotations

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.output import echo_response

__all__ = ["clock"]


@admin_command(
    click.Group(),
    "clock",
    "Compare the system clock with the trusted time.\n\n"
    "Object lock and lifecycle rules use the trusted time, which does not follow a jump of the system clock.\n\n"
    "Exit code: 0 the clock is trusted; 1 it is not, or a node did not respond.",
    "clock",
    "clock --accept",
    reads=lambda given: not given["accepts"],
)
@click.option(
    "--accept",
    "accepts",
    is_flag=True,
    help="Trust the system clock of every node. Retention periods and lifecycle rules follow it at once.",
)
@yes_option
async def clock(client: api.Client, *, accepts: bool, is_json: bool) -> int:
    if not accepts or will_ask():
        status = await api.get(client, api.ClockStatus, "clock")
        if accepts:
            move = f"The trusted time moves from {status.trusted_time} to {status.system_time}."
            confirm(
                f"{move} Object locks that have expired by then end, and lifecycle rules permanently delete what is due."
            )
    if accepts:
        status = await api.post(client, api.ClockStatus, "clock/accept")
    lines = [f"System clock  {status.system_time}", f"Trusted time  {status.trusted_time}"]
    lines += [f"Problem: {status.problem}."] if status.problem else []
    lines += (
        f"{one} did not respond. Repeat the command when it is online." for one in status.silent
    )
    echo_response(status, lines, is_json=is_json)
    return 1 if status.problem or status.silent else 0
