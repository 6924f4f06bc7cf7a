"""The command group `pitr`: point-in-time restore of a bucket or prefix, and the restore window."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.options import Parsed, command_group, duration, option_group
from objstore.cli.output import echo, echo_response, echo_row, show_progress, suggest, with_store
from objstore.config.quantities import format_duration, parse_duration
from objstore.model.plural import counted
from objstore.model.sizes import format_size
from objstore.operating_system.clock import SystemClock

__all__ = ["change_lines", "pitr", "restore_options", "run_restore"]

_POLL_S: Final = 0.25
_PHASES: Final = {"check": "Checking", "copy": "Copying", "delete": "Deleting"}
_NEXT_STEPS: Final = {
    "incomplete restore": " To do that, add --allow-incomplete.",
    "reaches back": " Use that time or a later one for --at. `pitr list` shows the time for each deleted key.",
    "no restore window": " Look for a snapshot (`snapshot list`) or a backup. `pitr window` protects against later deletions.",
    "snapshot does not exist": " `snapshot list` shows the names.",
}
"""By a phrase of the server's error, which names no flag or command."""
_OLD_SERVER: Final = "This server's release cannot list deleted keys. Upgrade it, or pass an upgraded node with --url."
_ONLY_PREFIXES: Final = (
    "Until all nodes are upgraded, a restore changes every key that starts with its prefix. "
    "`pitr restore --dry-run` shows those keys."
)
_FLAGS: Final = {
    "--dry-run": "Make every check and report the changes, without making them.",
    "--allow-data-loss": "Also change keys where that destroys the only copy of some content.",
    "--delete-after-failures": "Delete the keys that were created later even if other keys could not be restored.",
    "--no-wait": "Return as soon as the restore has started.",
}

restore_options: Final = option_group(
    click.option(
        "--prefix", default="", metavar="PREFIX", help="Restore only keys with this prefix."
    ),
    click.option(
        "--key", metavar="KEY", help="Restore only this key. Raises the feature level to 5."
    ),
    *(click.option(name, is_flag=True, help=text) for name, text in _FLAGS.items()),
    yes_option,
)
"""The options that restores to a time and to a snapshot share."""


def _time(text: str) -> str:
    """Turn `10m`, `10m ago` or `10 minutes ago` into a time, by this machine's clock. The server reads any other text."""
    if not re.fullmatch(r"\d.*[a-y]", text):
        return text
    age_s = parse_duration(re.sub(r"ago$|(?<=[smhdw])(econd|inute|our|ay|eek)s?", "", text))
    return datetime.fromtimestamp(max(0, SystemClock().now() / 1000 - age_s), UTC).isoformat()


pitr: Final = command_group(
    "pitr",
    "Undo deletions and overwrites: restore to a point in time. A bucket, a prefix or a key returns to its "
    "earlier state.\n\nThe bucket must have had versioning or a restore window at that "
    "time. Otherwise you need a snapshot (`snapshot restore`) or a backup (`objstore-node restore`).",
    "pitr window photos 7d  # beforehand, unless it has versioning",
    "pitr list photos       # afterwards: prints the undo commands",
    "pitr restore photos --key a.jpg --at 2030-01-31T09:30:00Z",
)


@admin_command(
    pitr,
    "list",
    "List restorable deleted keys, each with the command that restores it.\n\n--json prints one JSON object per line.",
    "pitr list photos --prefix 2026/",
    reads=True,
)
@click.argument("bucket")
@click.option("--prefix", default="", metavar="PREFIX", help="List only keys with this prefix.")
async def list_deleted(client: api.Client, /, *, is_json: bool, **query: str) -> None:
    after: str | None = ""
    note = "Found no deleted keys to restore. Only versioning or a window (`pitr window`) from before a deletion keeps them."
    while after is not None:
        try:
            page = await api.get(client, api.DeletedKeys, "deleted-keys", **query, after=after)
        except RequestError as error:
            if error.code != "NoSuchPath":
                raise
            raise RequestError(error.code, _OLD_SERVER) from error
        for one, row in api.rows(page, "keys", page.keys):
            scope = {"key" if page.can_restore_key else "prefix": one.key}
            command = suggest(
                "pitr restore",
                query["bucket"],
                **scope,
                at=one.at,
                allow_incomplete=one.allow_incomplete,
            )
            is_risky = one.is_prefix and "prefix" in scope
            risk = " (WARNING: also reverts or deletes longer keys)" if is_risky else ""
            echo_row(row, f"Deleted {one.deleted}, undo{risk} with: {command}", is_json=is_json)
            note = "" if page.can_restore_key else _ONLY_PREFIXES
        after = page.next
    if note:
        click.echo(note, err=True)


@admin_command(
    pitr,
    "restore",
    "Restore a bucket, prefix or key to a point in time.\n\n"
    "To undo a deletion, run `pitr list` first: it prints this command with the right time. Keys that were created later "
    "are deleted, so try --dry-run, or name one key with --key. The bucket needs versioning or a window (`pitr window`).\n\n"
    "It checks quotas and free space first, copies before it deletes, and destroys no content unless you allow that. "
    "The restore runs on the server and continues if this command is interrupted. "
    "Exit code: 0 every key was restored; 1 otherwise.",
    'pitr restore photos --at "10m ago" --dry-run',
    "pitr restore photos --prefix 2026/ --at 2030-01-31T10:30:00+01:00",
)
@click.argument("bucket")
@click.option(
    "--at",
    required=True,
    type=Parsed("TIME", _time),
    help='ISO 8601 time with a time zone, or "DURATION ago".',
)
@click.option(
    "--allow-incomplete",
    is_flag=True,
    help="Use the remaining versions if the restore window does not cover the time.",
)
@restore_options
async def restore(client: api.Client, /, *, is_json: bool, **options: Any) -> int:
    return await run_restore(client, is_json=is_json, **options)


async def run_restore(
    client: api.Client, /, *, no_wait: bool, is_json: bool, **request: Any
) -> int:
    """Start a restore, wait for it and report it. Return the exit code."""
    no_wait = no_wait and not client.has_store_open  # Only this process can run the restore.
    if request["key"] is None:
        del request["key"]  # Older servers reject the field.
    if request["allow_data_loss"] and not request["dry_run"]:
        scope = f"{request['bucket']}/{request.get('key') or request['prefix']}"
        confirm(f"What this restore overwrites or deletes in {scope} may be permanently lost.")
    try:
        run: api.Restore = await api.post(client, api.AnyRestore, "restores", **request)
    except RequestError as error:
        hint = next((hint for cause, hint in _NEXT_STEPS.items() if cause in str(error)), "")
        raise RequestError(error.code, f"{error}{hint}") from error
    if not no_wait:
        click.echo(f"Started restore {run.id}", err=True)
        run = await _wait(client, run)
    echo_response(run, _report(run), is_json=is_json)
    if run.state == "done" and not (run.restored or run.failed or run.snapshot):
        hint = f"To get a deleted object back, run `{suggest('pitr list', run.bucket)}`. It shows the time to restore to."
        click.echo(hint, err=True)
    is_key_unknown = run.key and run.state == "done" and not run.scanned
    if is_key_unknown:
        echo(
            "The key exists neither now nor in the state to restore. Check its spelling.", err=True
        )
    if no_wait:
        return 0
    return 1 if run.state != "done" or run.failed or run.skipped or is_key_unknown else 0


@admin_command(
    pitr,
    "status",
    "List the restores of a bucket, or show one with its changed and failed keys.",
    "pitr status photos",
    reads=True,
)
@click.argument("bucket")
@click.argument("name", metavar="[ID]", required=False)
async def status(client: api.Client, bucket: str, name: str | None, *, is_json: bool) -> None:
    if name:
        run = await api.get(client, api.AnyRestore, _path(name), bucket=bucket)
        echo_response(run, _report(run), is_json=is_json)
        return
    found = await client.api("GET", "restores", query={"bucket": bucket})
    runs = (api.decode(api.AnyRestore, one) for one in found["restores"])
    lines = [f"{one.id}  {_title(one)}: {_counts(one)}" for one in runs]
    echo_response(found, lines or ["The bucket has no restores."], is_json=is_json)


@admin_command(
    pitr,
    "cancel",
    "Cancel a restore. Keys that it has restored stay restored.",
    "pitr cancel photos 01b8f1c2a4d05c1e9a7b3d2f6e8c4a10",
)
@click.argument("bucket")
@click.argument("name", metavar="ID")
async def cancel(client: api.Client, bucket: str, name: str, *, is_json: bool) -> None:
    response = await client.api("DELETE", _path(name), query={"bucket": bucket})
    run = await _wait(client, api.decode(api.AnyRestore, response))
    echo_response(run, _report(run), is_json=is_json)


def _seconds(context: click.Context, parameter: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    if text == "off":
        return 0
    if not text.strip()[-1:].isalpha():  # `7` for 7 days would empty the window.
        raise click.BadParameter("use a number with a unit, such as 7d or 12h, or `off`")
    return int(duration(1, is_whole=True).convert(text, parameter, context))


@admin_command(
    pitr,
    "window",
    "Show or set how long a bucket keeps overwritten and deleted objects.\n\n"
    "DURATION needs a unit, as in 12h or 7d. `off` permanently deletes what the window holds.",
    "pitr window photos 7d",
    "pitr window photos",
    reads=lambda given: given["seconds"] is None,
)
@click.argument("bucket")
@click.argument("seconds", metavar="[DURATION]", required=False, callback=_seconds)
@yes_option
async def window(client: api.Client, bucket: str, seconds: int | None, *, is_json: bool) -> None:
    if seconds is None or will_ask():
        found = await api.get(client, api.RestoreWindowStatus, "restore-window", bucket=bucket)
        if seconds is not None and seconds < found.seconds:
            age = f" more than {format_duration(seconds)} ago" if seconds else ""
            held = f"The window holds {counted(found.versions, 'version')} ({format_size(found.bytes)})."
            confirm(f"{held} What {bucket} overwrote or deleted{age} will be permanently lost.")
    if seconds is not None:
        request = {"bucket": bucket, "seconds": seconds}
        found = await api.put(client, api.RestoreWindowStatus, "restore-window", **request)
    echo_response(found, _window_lines(found), is_json=is_json)


def _path(name: str) -> str:
    return f"restores/{quote(name, safe='')}"


async def _wait(client: api.Client, run: api.Restore) -> api.Restore:
    """Poll until a restore ends. Progress goes to standard error if that is a terminal; the cause of a retry always does."""
    await client.run_job("restore", run.id)
    error = ""
    while run.state == "running":
        if run.error not in {"", error}:
            show_progress()
            click.echo(f"Retrying: {run.error}", err=True)
        error = run.error
        show_progress(f"{_PHASES[run.phase]}: {_counts(run)}")
        await asyncio.sleep(_POLL_S)
        run = await api.get(client, api.AnyRestore, _path(run.id), bucket=run.bucket)
    show_progress()
    return run


def _title(run: api.Restore) -> str:
    kind = "Dry run" if run.dry_run else "Restore"
    scope = f"{'the key ' if run.key else ''}{run.bucket}/{run.prefix}"
    target = f"snapshot {run.snapshot}" if run.snapshot else run.at
    return f"{kind} of {scope} to {target} ({run.state})"


def _counts(run: api.Restore) -> str:
    others = f"{run.deleted:,} deleted, {run.unchanged:,} unchanged, {run.skipped:,} skipped, {run.failed:,} failed"
    return f"{run.restored:,} restored ({format_size(run.bytes)}), {others}"


def _report(run: api.Restore) -> Iterator[str]:
    yield f"{run.id}  {_title(run)}"
    yield from change_lines(run)
    yield from _notes(run)
    yield from _undo_lines(run)


def change_lines(run: api.Restore) -> Iterator[str]:
    for change in run.changes:
        yield f"  {change.action:<8} {change.key}"
    if more := run.restored + run.deleted - len(run.changes):
        yield f"  ... and {counted(more, 'more change')}"
    for failure in run.failures:
        yield f"  {failure.code}  {failure.key}: {failure.message}"
    if more := run.failed + run.skipped - len(run.failures):
        yield f"  ... and {counted(more, 'more failure')}"
    yield _counts(run)


def _notes(run: api.Restore) -> Iterator[str]:
    if run.error:
        yield with_store(run.error)
    codes = {failure.code for failure in run.failures}
    command = "snapshot restore" if run.snapshot else "pitr restore"
    if "WouldDestroyData" in codes:
        # A restore to a snapshot needs no window that reaches back, and has no such option.
        repeat = "the restore" if run.snapshot else "it as `pitr restore --allow-incomplete`"
        yield (
            f"To keep what the restore replaces, run `{suggest('pitr window', run.bucket, '7d')}` and repeat {repeat}. "
            f"To destroy it, repeat it as `{command} --allow-data-loss`."
        )
    if "DeletionWithheld" in codes:
        yield f"Resolve the other failures and repeat the restore, or repeat it as `{command} --delete-after-failures`."
    if run.customer_encrypted:
        yield f"SSE-C: {counted(run.customer_encrypted, 'object')} can be read only with the earlier key."
    if not run.exact:
        yield "The result is not exact: versions that are permanently deleted or damaged were not considered."


def _undo_lines(run: api.Restore) -> Iterator[str]:
    name = "key" if run.key else "prefix"
    scope = {name: run.prefix}
    if run.dry_run:
        yield "This dry run changed nothing."
    elif "r" in run.id:  # `ROLLBACK_MARK`
        yield "This restore is part of a table rollback. `warehouse rollback` to its undo snapshot undoes it."
    elif undo := run.undo_snapshot:
        yield f"Snapshot {undo} keeps what was replaced. Delete it to free its space, or undo this restore:"
        yield f"  {suggest('snapshot restore', run.bucket, undo, **scope)}"
    elif (run.restored or run.deleted) and not run.snapshot:
        same = f" the same {name}" if run.prefix else ""
        option = "" if run.exact else " with `pitr restore --allow-incomplete`"
        yield f"To undo it, restore{same} to {run.started}{option}"
        yield f"  {suggest('pitr restore', run.bucket, at=run.started, **scope, allow_incomplete=not run.exact)}"
        if run.allow_data_loss and not run.exact:
            yield "That cannot bring back content which `pitr restore --allow-data-loss` has destroyed."


def _window_lines(found: api.RestoreWindowStatus) -> Iterator[str]:
    seconds = found.seconds
    if not seconds:
        yield "The restore window is off."
    else:
        yield f"Restore window: {format_duration(seconds)}"
        yield f"Earliest restorable time: {found.earliest}"
    verb = "Holds" if seconds else "Deleting"
    if seconds or found.versions:
        yield f"{verb} {counted(found.versions, 'version')} ({format_size(found.bytes)})"
