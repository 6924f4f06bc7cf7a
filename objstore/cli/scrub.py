"""The command `objstore-node scrub`, built on the admin API."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response, format_size, with_store
from objstore.model.plural import counted

__all__ = ["scrub"]

_POLL_S: Final = 0.5
_EXIT_CODES: Final = (
    "Exit code: 0 no problems; 1 objects are unrecoverable, or the last pass was incomplete."
)
_SEARCHING: Final = "The list is incomplete: the server has yet to find all objects that share some unreadable data."
_with_wait: Final = click.option(
    "--wait", is_flag=True, help="Show the progress until the current pass has ended."
)


scrub: Final = command_group(
    "scrub",
    "Control the background scrub, which finds and repairs damaged data. It verifies all stored data.",
    "scrub status",
    "scrub start --wait",
    "scrub list",
)


@admin_command(
    scrub,
    "status",
    f"Show the progress and the results of the scrub.\n\n{_EXIT_CODES}",
    "scrub status",
    reads=True,
)
@_with_wait
async def status(client: api.Client, *, wait: bool, is_json: bool) -> int:
    with suppress(
        RequestError
    ):  # This clears the entries of deleted objects, if the caller may list them.
        await client.api("GET", "scrub/unrecoverable")
    found = await api.get(client, api.ScrubStatus, "scrub")
    if wait and found.state == "running":
        client.require_server("scrub", "scrub start --wait")
        found = await _wait(client, found)
    echo_response(found, _status_lines(found), is_json=is_json)
    is_incomplete = found.last and found.last.result == "incomplete"
    return 1 if found.unrecoverable or is_incomplete else 0


@admin_command(
    scrub,
    "start",
    "Start a pass over the whole store, or over one bucket.\n\nA paused scrub is resumed. "
    "With --wait, the exit code is 1 if the pass did not complete or found unrecoverable objects.",
    "scrub start",
    "scrub start photos --wait",
)
@click.argument("bucket", default="")
@_with_wait
async def start(client: api.Client, bucket: str, *, wait: bool, is_json: bool) -> int:
    found = await api.post(client, api.ScrubStatus, "scrub", action="start", bucket=bucket)
    if wait:
        await client.run_job("scrubber")
        found = await _wait(client, found)
        if client.has_store_open and found.unrecoverable:
            await client.run_job("damage-search")
            await client.api("GET", "scrub/unrecoverable")  # This waits for the search.
    elif client.has_store_open:
        echo("The server is stopped, so the pass starts with it. --wait runs it now.", err=True)
    echo_response(found, _status_lines(found), is_json=is_json)
    is_clean = found.last and found.last.result == "complete" and not found.last.unrecoverable
    return 1 if wait and (found.state == "paused" or not is_clean) else 0


def _add_command(action: str, summary: str) -> None:
    @admin_command(scrub, action, summary, f"scrub {action}")
    async def command(client: api.Client, *, is_json: bool) -> None:
        found = await api.post(client, api.ScrubStatus, "scrub", action=action)
        echo_response(found, _status_lines(found), is_json=is_json)


_add_command("pause", "Pause the scrub until it is resumed, also across restarts.")
_add_command("resume", "Continue a paused scrub where it stopped.")
_add_command("cancel", "End the current pass. No scheduled pass starts for one day.")


@admin_command(
    scrub,
    "list",
    "List the damaged objects that the scrub cannot repair.\n\n"
    "Exit code: 0 there are none; 1 objects are listed, or the list is incomplete.",
    "scrub list",
    reads=True,
)
async def list_unrecoverable(client: api.Client, *, is_json: bool) -> int:
    objects: list[tuple[api.UnrecoverableObject, dict[str, Any]]] = []
    after: str | None = ""
    is_searching = False
    while after is not None:
        page = await api.get(client, api.UnrecoverablePage, "scrub/unrecoverable", after=after)
        objects += api.rows(page, "objects", page.objects)
        after = page.next
        is_searching |= page.is_searching
    objects.sort(key=lambda pair: (pair[0].bucket, pair[0].key, pair[0].version_id))
    lines = [f"{_name(one)}{_keepers(one)}: {one.cause}" for one, _ in objects]
    lines += dict.fromkeys(with_store(_remedy(one)) for one, _ in objects)
    if is_searching:
        echo(_SEARCHING, err=True)
    elif not objects:
        lines = ["No unrecoverable objects."]
    echo_response({"objects": [row for _, row in objects]}, lines, is_json=is_json)
    return 1 if objects or is_searching else 0


@admin_command(
    scrub,
    "dismiss",
    "Accept the loss of damaged versions that are no longer current.\n\nThey stay stored and unreadable, but raise no alarm. "
    "Use it for versions that object lock, a restore window or a snapshot keeps.",
    "scrub dismiss photos cat.jpg",
)
@click.argument("bucket")
@click.argument("key")
@click.option(
    "--version-id", default="", help="Dismiss only this version, as `scrub list` shows it."
)
@yes_option
async def dismiss(client: api.Client, /, *, is_json: bool, **named: str) -> None:
    version = f"version {named['version_id']}" if named["version_id"] else "noncurrent versions"
    confirm(
        f"The damaged {version} of {named['bucket']}/{named['key']} will stay unreadable, and raise no alarm."
    )
    found = await api.post(client, api.ScrubStatus, "scrub/dismiss", **named)
    left = counted(found.unrecoverable, "unrecoverable object")
    echo_response(found, [f"Dismissed; {left} left."], is_json=is_json)


async def _wait(client: api.Client, found: api.ScrubStatus) -> api.ScrubStatus:
    """Print the progress to stderr until the pass has ended or is paused, and return the final status."""
    number = found.current.number if found.current else None
    shown = ""
    while found.state == "running" and found.current and found.current.number == number:
        if found.current.objects:
            line = _progress(found.current)
            if line != shown:
                echo(line, err=True)
                shown = line
        await asyncio.sleep(_POLL_S)
        found = await api.get(client, api.ScrubStatus, "scrub")
    return found


def _name(entry: api.UnrecoverableObject) -> str:
    if not entry.key and not entry.upload_id:
        return f"catalog of {entry.bucket}" if entry.bucket else "catalog"
    name = f"{entry.bucket}/{entry.key}"
    if not entry.version_id:
        return f"{name} (upload {entry.upload_id})"
    return name if entry.version_id == "null" else f"{name} (version {entry.version_id})"


def _keepers(entry: api.UnrecoverableObject) -> str:
    keepers = ["the restore window"] if entry.is_in_window else []
    keepers += (f"snapshot {name}" for name in entry.snapshots)
    return f", held by {', '.join(keepers)}" if keepers else ""


def _remedy(entry: api.UnrecoverableObject) -> str:
    dismiss = "`objstore-node scrub dismiss BUCKET KEY` accepts the loss and ends the alarm."
    if entry.snapshots:
        return (
            "A version that snapshots hold stays listed after you replace or delete its object. Then delete those snapshots with "
            f"`objstore-node snapshot remove BUCKET SNAPSHOT`. If you keep them, or the version is still listed, {dismiss}"
        )
    if ":" in entry.version_id:
        return f"A version whose ID has colons is kept only by the restore window, and cannot be deleted. {dismiss}"
    if entry.version_id:
        return (
            "Upload each object again, from its source or from a backup (`restore --as-new`), or delete it. "
            f"Delete a noncurrent version by its version ID. If object lock denies that, {dismiss}"
        )
    if entry.key:
        return "Abort each upload by its ID, and start it again."
    return (
        "For damage without a key, restore a backup into empty directories, or copy the readable objects into a new store. "
        "If a drive or node was offline, scrub again first."
    )


def _progress(one: api.ScrubPass) -> str:
    objects = f"{one.objects:,} of {one.objects_total:,} objects"
    size = f"{format_size(one.bytes)} of {format_size(one.bytes_total)}"
    return f"{one.percent:g}% done: {objects}, {size}"


def _pass_lines(title: str, one: api.ScrubPass) -> Iterator[str]:
    scope = f"bucket {one.bucket}" if one.bucket else "the whole store"
    if one.ended is None:
        yield f"{title}: {scope}, started {one.started}"
        if one.objects_total:
            yield f"  {_progress(one)}"
    else:
        yield f"{title}: {scope}, {one.result}, ended {one.ended}"
        yield f"  verified {counted(one.objects, 'object')}, {format_size(one.bytes)}"
    lost = counted(one.unrecoverable, "object")
    yield f"  {counted(one.found, 'fault')} found, {one.repaired} repaired, {lost} unrecoverable"
    for reason in one.skipped:
        yield f"  SKIPPED: {reason}"


def _status_lines(found: api.ScrubStatus) -> Iterator[str]:
    hint = "; `objstore-node scrub resume` continues it" if found.state == "paused" else ""
    yield with_store(f"The scrub is {found.state}{hint}.")
    for title, one in (("Current pass", found.current), ("Last pass", found.last)):
        if one is not None:
            yield from _pass_lines(title, one)
    yield f"Last complete pass over the whole store: {found.last_complete or 'none'}"
    if found.next is not None:
        yield f"Next pass: {found.next}"
    elif not found.interval_s:
        yield "No passes are scheduled, because scrub_interval_s is 0."
    if found.unrecoverable:
        count = counted(found.unrecoverable, "damaged object")
        yield with_store(f"UNRECOVERABLE: {count}; `objstore-node scrub list` shows which.")
