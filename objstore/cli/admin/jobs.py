"""The commands `job ...`, which show, throttle and resume background work."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.healing import work_text
from objstore.cli.options import command_group, hidden_alias
from objstore.cli.output import echo_response, suggest, with_store

__all__ = ["job", "paused_note", "resume", "throttle"]

_KINDS: Final = ("lifecycle", "replication", "notifications")
_LAST_ATTEMPT: Final = (
    "An error is that of the job's last attempt. If its cause is gone, the next attempt clears it."
)


job: Final = command_group(
    "job", "Show, throttle or resume background work.", "job list", "job resume all"
)


@admin_command(
    job,
    "list",
    "List the background work of all nodes, running imports, and the client load.\n\nEach node counts a queue up to 1,000 "
    "entries. `status` names offline drives. The load is that of the node that responds, and appears after its first minute. "
    "Imports need the permission objstore:ListImports, and the load objstore:GetMetrics.",
    "job list",
    reads=True,
)
async def list_jobs(client: api.Client, *, is_json: bool) -> None:
    activity = await api.get(client, api.Activity, "activity")
    work = []
    lines = []
    imports, notes = await _imports(client)
    for one in (*activity.jobs, *activity.other_jobs, imports):
        needs_row = not one.parts or (one.error and not any(part.error for part in one.parts))
        for part in [one, *one.parts] if needs_row else one.parts:
            if part.is_running or part.is_paused or part.error:
                state = _state_of(part, is_server_stopped=client.has_store_open)
                row = {
                    "name": one.name,
                    "subject": "" if part is one else part.name,
                    "state": state,
                }
                work.append(
                    row | {key: getattr(part, key) for key in ("done", "total", "left", "error")}
                )
                lines += _lines(part, **row)
    lines = (lines or ["No background work is in progress."]) + notes
    lines += [_LAST_ATTEMPT] if any(row["state"] == "failing" for row in work) else []
    lines += [f"Node {node} did not respond, so its work is missing." for node in activity.silent]
    lines += ["The server is stopped, so no job advances."] if client.has_store_open else []
    with suppress(RequestError):  # The load needs its own permission.
        history = await api.get(client, api.History, "metrics")
        for last in () if client.has_store_open else history.points[-1:]:
            rate = f"{last.requests / history.step_s:.1f} requests/s in the minute before {last.at}"
            lines.append(f"Client load on {history.node or 'the server'}: {rate}.")
    echo_response(api.raw(activity) | {"work": work}, lines, is_json=is_json)


def _state_of(part: api.OtherJob, *, is_server_stopped: bool) -> str:
    """Return the word for a job, or a part of one, that is running, paused or has an error."""
    if part.is_paused:
        return "paused"
    if part.error:
        return "failing"
    if part.is_blocked or is_server_stopped:
        return "waiting"
    return "running"


async def _imports(client: api.Client) -> tuple[api.OtherJob, list[str]]:
    """Return the running imports as one job, or a note. Each importer is a separate process that reports to the server."""
    parts = []
    notes = []
    try:
        for one in (await api.get(client, api.ImportList, "imports")).imports:
            if one.is_running and not one.is_stale:
                counts = one.progress.versions_left, one.progress.versions_copied
                parts.append(api.OtherJob(one.source, True, *counts, None, one.progress.error))
    except RequestError as error:  # They need their own permission.
        notes.append(f"Imports are not shown. {error}")
    return api.OtherJob("import", False, None, None, None, parts=parts), notes


def _lines(part: api.OtherJob, name: str, subject: str, state: str) -> list[str]:
    done = f", {part.done}" + (f" of {part.total}" if part.total else "") + " done"
    text = subject + (done if part.done is not None and not part.progress else "") + work_text(part)
    row = f"{name:<18} {state:<8} {text.lstrip(',: ')}".rstrip()
    return [row, f"  {with_store(part.error)}"] if part.error else [row]


@admin_command(
    job,
    "resume",
    "Resume the jobs that are paused in a restored backup.\n\n"
    "KIND is lifecycle, replication, notifications or all. Overdue lifecycle actions then delete objects, and waiting changes "
    "go to the targets of the original store. `lifecycle preview` and `target list` show what to expect.\n\n"
    "For a paused scrub or rebalance, use `scrub resume` or `cluster resume`.",
    "job resume all",
    "job resume notifications replication",
)
@click.argument(
    "kinds", metavar="KIND...", nargs=-1, required=True, type=click.Choice([*_KINDS, "all"])
)
@yes_option
async def resume_jobs(client: api.Client, kinds: tuple[str, ...], *, is_json: bool) -> None:
    confirm(
        "Resumed jobs can delete objects, and send changes to the targets of the original store."
    )
    response = await client.api("POST", "resume", {"kinds": _KINDS if "all" in kinds else kinds})
    running = ", ".join(kind for kind in _KINDS if kind not in response["paused"])
    lines = [f"Running now: {running}"]
    lines += [f"Still paused: {', '.join(response['paused'])}"] if response["paused"] else []
    echo_response(response, lines, is_json=is_json)


resume: Final = hidden_alias(resume_jobs, "resume")


@admin_command(
    job,
    "throttle",
    "Show or set the throttle of repair, rebuild and rebalance.\n\n"
    "At the default of 50, they run at full speed, and for 16% of the time while clients need the capacity. A higher PERCENT "
    "replaces the 16%, so 100 is always full speed. A lower one also limits them on an idle store. 0 pauses the rebalance, and "
    "leaves repair and rebuild at the default.",
    "job throttle",
    "job throttle 100",
    reads=lambda given: given["percent"] is None,
)
@click.argument("percent", metavar="[PERCENT]", required=False, type=click.IntRange(0, 100))
async def throttle(client: api.Client, percent: int | None, *, is_json: bool) -> None:
    if percent is None:
        response = await client.api("GET", "throttle")
    else:
        response = await client.api("PUT", "throttle", {"percent": percent})
    note = "" if response["percent"] else " The rebalance is paused."
    echo_response(response, [f"The throttle is {response['percent']}%.{note}"], is_json=is_json)


def paused_note(dirs: Sequence[Path]) -> str:
    """Return what `restore` prints about the paused jobs."""
    return (
        "Lifecycle, replication and notifications are paused, and unfinished point-in-time restores are cancelled. "
        f"Check the rules and targets, then resume the jobs with: {suggest('job resume', 'all', data=list(dirs))}"
    )
