"""The command group `snapshot`: bucket snapshots, their schedules, and credentials that are pinned to one."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.pitr import restore_options, run_restore
from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.options import command_group, duration, hidden_alias
from objstore.cli.output import echo, echo_response, echo_row, format_size, with_store
from objstore.config.quantities import format_duration
from objstore.model.plural import counted

__all__ = ["snapshot"]

_bucket = click.argument("bucket")
_snapshot = click.argument("name", metavar="SNAPSHOT")


snapshot: Final = command_group(
    "snapshot",
    "Take, compare, restore and schedule bucket snapshots. A snapshot is a read-only state of a bucket that shares "
    "its data with it. SNAPSHOT is a name or an ID.",
    "snapshot add photos before-cleanup",
    "snapshot diff photos before-cleanup",
    "snapshot restore photos before-cleanup --dry-run",
)


@admin_command(
    snapshot, "add", "Take a snapshot of a bucket.", "snapshot add photos before-cleanup"
)
@_bucket
@click.argument("name", required=False, default="")
async def create(client: api.Client, bucket: str, name: str, *, is_json: bool) -> None:
    found = await api.post(client, api.BucketSnapshot, _path(bucket, "snapshots"), name=name)
    title = f"{found.id} ({name})" if name else found.id
    line = f"Created snapshot {title} with {counted(found.objects, 'object')}."
    echo_response(found, [line], is_json=is_json)


@admin_command(
    snapshot,
    "list",
    "List the snapshots of a bucket, oldest first.\n\n"
    "RETAINED is the size of the objects that are neither in the bucket nor in a newer snapshot.",
    "snapshot list photos",
    reads=True,
)
@_bucket
async def list_(client: api.Client, bucket: str, *, is_json: bool) -> None:
    found = await api.get(client, api.BucketSnapshots, _path(bucket, "snapshots"))
    echo_response(found, _table(found), is_json=is_json)


@admin_command(
    snapshot,
    "diff",
    "List the keys that were added, changed or deleted between a snapshot and another one or the live bucket.\n\n"
    "--json prints one JSON object per line.",
    "snapshot diff photos monday",
    "snapshot diff photos monday tuesday --prefix 2026/",
    reads=True,
)
@_bucket
@_snapshot
@click.argument("other", required=False)
@click.option("--prefix", default="", metavar="PREFIX", help="Compare only keys with this prefix.")
async def diff(
    client: api.Client, bucket: str, name: str, other: str | None, prefix: str, *, is_json: bool
) -> None:
    async def id_of(name: str) -> str:
        """A name could pass to another snapshot between two pages."""
        return (await api.get(client, api.BucketSnapshot, _path(bucket, "snapshots", name))).id

    path = _path(bucket, "snapshots", await id_of(name), "diff")
    after: str | None = ""
    query = {"prefix": prefix} if other is None else {"prefix": prefix, "to": await id_of(other)}
    counts = Counter(added=0, changed=0, deleted=0)
    while after is not None:
        page = await api.get(client, api.SnapshotDiff, path, **query, after=after)
        for one, row in api.rows(page, "changes", page.changes):
            counts[one.change] += 1
            echo_row(row, f"{one.change:<8} {one.key}", is_json=is_json)
        after = page.next
    echo(", ".join(f"{count:,} {change}" for change, count in counts.items()), err=True)


@admin_command(
    snapshot,
    "restore",
    "Restore a bucket, prefix or key to a snapshot. Keys that the snapshot lacks are deleted.\n\n"
    "To get one object back, pass --key. `snapshot list` shows the snapshots. "
    "The restore runs like `pitr restore`, with the same checks and exit codes. `pitr status` and `pitr cancel` apply to it.",
    "snapshot restore photos monday --dry-run",
    "snapshot restore photos monday --key 2026/cat.jpg",
)
@_bucket
@click.argument("snapshot")
@restore_options
async def restore(client: api.Client, /, *, is_json: bool, **options: Any) -> int:
    return await run_restore(client, is_json=is_json, **options)


@admin_command(
    snapshot,
    "remove",
    "Delete a snapshot, and permanently delete the objects that only it keeps.",
    "snapshot remove photos before-cleanup",
)
@_bucket
@_snapshot
@yes_option
async def delete(client: api.Client, bucket: str, name: str, *, is_json: bool) -> None:
    path = _path(bucket, "snapshots", name)
    if will_ask():
        found = await api.get(client, api.BucketSnapshot, path)
        lost = f"the objects that only it keeps (up to {format_size(found.retained_bytes)})"
        confirm(
            f"Snapshot {name} of {bucket}, taken at {found.created}, and {lost} will be permanently lost."
        )
    await client.api("DELETE", path)
    echo_response({"ok": True}, [f"Deleted snapshot {name}."], is_json=is_json)


@admin_command(
    snapshot,
    "credentials",
    "Print temporary credentials with which any S3 client reads a snapshot under the bucket's name.\n\n"
    "They can read the whole snapshot and nothing else. They end early if the snapshot is deleted or the root key changes. "
    "If the command fails, the shell format sets invalid credentials and makes `eval` fail.",
    'eval "$(objstore-node snapshot credentials datasets v3 --duration 7d)"',
    "snapshot credentials datasets v3 --format credential-process",
    reads=True,
)
@_bucket
@_snapshot
@click.option(
    "--duration",
    default="12h",
    show_default=True,
    type=duration(1, is_whole=True),
    help="From 1m to 30d.",
)
@click.option(
    "--format",
    "form",
    type=click.Choice(["shell", "json", "credential-process"]),
    metavar="[shell|credential-process]",  # `json` is the former spelling of --json.
    default="shell",
    show_default=True,
    help="`credential-process` is for the setting credential_process of an AWS profile.",
)
async def credentials(
    client: api.Client, bucket: str, name: str, duration: int, form: str, *, is_json: bool
) -> None:
    path = _path(bucket, "snapshots", name, "credentials")
    found = await api.post(client, api.PinnedCredentials, path, duration_seconds=duration)
    if form == "credential-process" and not is_json:
        keys = {"AccessKeyId": found.access_key_id, "SecretAccessKey": found.secret_access_key}
        session = {"SessionToken": found.session_token, "Expiration": found.expires}
        echo_response({"Version": 1, **keys, **session}, (), is_json=True)
        return
    lines = (
        f"export AWS_ACCESS_KEY_ID={shlex.quote(found.access_key_id)}",
        f"export AWS_SECRET_ACCESS_KEY={shlex.quote(found.secret_access_key)}",
        f"export AWS_SESSION_TOKEN={shlex.quote(found.session_token)}",
        f"export AWS_ENDPOINT_URL={shlex.quote(found.endpoint)}",
        f"export AWS_REGION={shlex.quote(found.region)}",
        # The comment is last, because `eval` without quotes joins the lines.
        f"# Snapshot {found.snapshot_id} of {bucket}, read-only, until {found.expires}",
    )
    echo_response(found, lines, is_json=is_json or form == "json")


schedule: Final = command_group(
    "schedule",
    "Take snapshots periodically, and delete the old ones. A schedule deletes only its own snapshots.",
    "snapshot schedule set photos hourly --every 1h --keep 24",
    "snapshot schedule list photos",
)
snapshot.add_command(schedule)


@admin_command(
    schedule,
    "set",
    "Add or replace a schedule.\n\n"
    "It takes its first snapshot at once. Lowering --keep deletes the schedule's oldest snapshots.",
    "snapshot schedule set photos hourly --every 1h --keep 24",
    "snapshot schedule set photos daily --every 1d --keep 30",
)
@_bucket
@click.argument("name")
@click.option(
    "--every",
    required=True,
    type=duration(1, is_whole=True),
    help="The period, such as 15m, 1h or 7d.",
)
@click.option(
    "--keep",
    required=True,
    type=click.IntRange(1),
    metavar="N",
    help="Keep the newest N snapshots.",
)
@yes_option
async def set_schedule(
    client: api.Client, bucket: str, name: str, every: int, keep: int, *, is_json: bool
) -> None:
    if will_ask():
        known = await api.get(client, api.SnapshotSchedules, _path(bucket, "snapshot-schedules"))
        if any(one.name == name and one.keep > keep for one in known.schedules):
            confirm(
                f"All snapshots of the schedule {name} but the newest {keep} will be permanently lost."
            )
    path = _path(bucket, "snapshot-schedules", name)
    found = await api.put(client, api.SnapshotSchedule, path, every_seconds=every, keep=keep)
    echo_response(found, [_schedule_line(found)], is_json=is_json)


@admin_command(
    schedule,
    "list",
    "List the schedules of a bucket.\n\nExit code: 1 if one is failing; 0 otherwise.",
    "snapshot schedule list photos",
    reads=True,
)
@_bucket
async def list_schedules(client: api.Client, bucket: str, *, is_json: bool) -> int:
    found = await api.get(client, api.SnapshotSchedules, _path(bucket, "snapshot-schedules"))
    lines = [*map(_schedule_line, found.schedules)] or ["The bucket has no schedules."]
    echo_response(found, lines, is_json=is_json)
    return int(any(one.state == "failing" for one in found.schedules))


@admin_command(
    schedule,
    "remove",
    "Remove a schedule. Its snapshots stay.",
    "snapshot schedule remove photos hourly",
)
@_bucket
@click.argument("name")
async def remove_schedule(client: api.Client, bucket: str, name: str, *, is_json: bool) -> None:
    await client.api("DELETE", _path(bucket, "snapshot-schedules", name))
    line = f"Removed the schedule {name}. Its snapshots stay until you delete them."
    echo_response({"ok": True}, [line], is_json=is_json)


def _path(*parts: str) -> str:
    if not all(parts):
        raise click.UsageError("a name must not be empty")
    return "/".join(quote(part, safe="") for part in ("buckets", *parts))


def _table(found: api.BucketSnapshots) -> Iterator[str]:
    row = "{:<19}  {:<24}  {:>11}  {:>10}  {:>10}  {}".format
    if found.snapshots:
        yield row("ID", "CREATED", "OBJECTS", "SIZE", "RETAINED", "NAME")
    for one in found.snapshots:
        size = "-" if one.bytes is None else format_size(one.bytes)
        sizes = f"{one.objects:,}", size, format_size(one.retained_bytes)
        yield row(one.id, one.created, *sizes, one.name).rstrip()
    count = counted(len(found.snapshots), "snapshot")
    yield f"{count}, {format_size(found.retained_bytes)} retained"


def _schedule_line(one: api.SnapshotSchedule) -> str:
    state = {
        "active": f"next at {one.next_run}",
        "failing": f"failing: {with_store(one.error or '')}",
        "paused": with_store("paused until `objstore-node job resume lifecycle`"),
    }[one.state]
    every = format_duration(one.every_seconds)
    return f"{one.name}: every {every}, keep {one.keep}, {state}"


snapshot.add_command(hidden_alias(snapshot.commands["add"], "create"))
snapshot.add_command(hidden_alias(snapshot.commands["remove"], "delete"))
