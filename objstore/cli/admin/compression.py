"""The commands `compression ...`, which switch compression on, show its savings, and compress existing objects."""

from __future__ import annotations

from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response, format_size, show_progress, suggest, table
from objstore.model.plural import counted

__all__ = ["compression"]

_POLL_S: Final = 0.3

compression: Final = command_group(
    "compression",
    "Compress objects on the drives, and show what that saves.",
    "compression status --predict",
    "compression set on logs",
)


@admin_command(
    compression,
    "status",
    "Show the bytes that compression saves in each bucket.\n\nSizes exclude redundancy. `~` marks an estimate from a sample.",
    "compression status",
    "compression status logs --predict",
    reads=True,
)
@click.argument("buckets", nargs=-1, metavar="[BUCKET]...")
@click.option("--predict", is_flag=True, help="Estimate what compressing the rest would save.")
@click.option("--exact", is_flag=True, help="Read every record, also above 10,000 versions.")
async def status(
    client: api.Client, *, buckets: tuple[str, ...], predict: bool, exact: bool, is_json: bool
) -> None:
    store = await api.get(client, api.StoreCompression, "compression")
    names = list(buckets or store.buckets)
    while store.next and not buckets:
        store = await api.get(client, api.StoreCompression, "compression", after=store.next)
        names += store.buckets
    prediction_heading = "COULD SAVE" if predict else ""
    rows = [["BUCKET", "COMPRESSION", "ORIGINAL", "STORED", "SAVED", prediction_heading]]
    documents = []
    notes = []
    for name in names:
        found = await api.get(client, api.BucketCompression, "compression/bucket", bucket=name)
        sums = await _survey(
            client, found, predicts=str(predict).lower(), is_exact=str(exact).lower()
        )
        rows.append(_status_row(name, found, sums))
        documents.append(api.raw(found) | api.raw(sums))
        if found.job:
            notes.append(_job_line(found))
        if sums.unreadable:
            notes.append(f"{name}: {counted(sums.unreadable, 'version')} could not be read.")
    source = " (from the server's settings)" if store.is_fixed else ""
    lines = [f"Default: {_mode(store)}{source}"]
    if not store.is_supported:
        lines.append("Nothing is compressed until all nodes run this release.")
    echo_response(
        api.raw(store) | {"buckets": documents}, [*lines, *table(rows), *notes], is_json=is_json
    )


def _status_row(
    name: str, setting: api.BucketCompression, sums: api.CompressionSavings
) -> list[str]:
    """Return a bucket's cells in the table of `compression status`. `~` marks an estimate."""
    mode = _mode(setting)
    if setting.is_inherited:
        mode += " (default)"
    size = sums.size_bytes
    about = "" if sums.is_exact else "~"
    stored = about + format_size(size - sums.saved_bytes)
    saved = about + _share(sums.saved_bytes, size)
    predicted = "" if sums.predicted_bytes is None else f"~{_share(sums.predicted_bytes, size)}"
    return [name, mode, format_size(size), stored, saved, predicted]


async def _survey(
    client: api.Client, of: api.BucketCompression, **query: str
) -> api.CompressionSavings:
    """Request a bucket's savings page by page, with a progress line, and return the totals of the last page."""
    while True:
        sums = await api.get(
            client, api.CompressionSavings, "compression/savings", bucket=of.bucket, **query
        )
        if not sums.next:
            show_progress()
            return sums
        show_progress(f"{of.bucket}: examined {_share(sums.size_bytes, of.size_bytes)}")
        query["token"] = sums.next


@admin_command(
    compression,
    "set",
    "Choose whether new objects are compressed.\n\nWith `inherit`, a bucket follows the default. Existing objects do not change.",
    "compression set on logs",
    "compression set on --default",
)
@click.argument("mode", type=click.Choice(["on", "off", "inherit"]))
@click.argument("bucket", required=False)
@click.option("--default", is_flag=True, help="Change the store's default instead of a bucket.")
@click.option(
    "--encrypted",
    is_flag=True,
    help="Include encrypted objects, although their stored length then depends on their content.",
)
async def set_compression(
    client: api.Client,
    *,
    mode: str,
    bucket: str | None,
    default: bool,
    encrypted: bool,
    is_json: bool,
) -> None:
    if default != (bucket is None) or (default and mode == "inherit"):
        raise click.UsageError("Give a bucket, or --default with `on` or `off`.")
    change = {"mode": mode, "allows_encrypted": encrypted}
    found: api.StoreCompression | api.BucketCompression
    if default:
        found = await api.put(client, api.StoreCompression, "compression", **change)
    else:
        found = await api.put(
            client, api.BucketCompression, "compression/bucket", bucket=bucket, **change
        )
        if mode == "off" and found.is_inherited:
            echo(
                "The default is off, so nothing was stored. Repeat this command if you switch the default on.",
                err=True,
            )
    lines = [f"{bucket or 'Default'}: {_mode(found)}"]
    if found.is_enabled:
        command = suggest("compression start", bucket or "BUCKET")
        lines.append(f"To compress existing objects, run `{command}`.")
    echo_response(found, lines, is_json=is_json)


@admin_command(
    compression,
    "start",
    "Compress the existing objects of a bucket.\n\nThe job continues after a restart. On a stopped store, the command runs it.",
    "compression start logs --wait",
)
@click.argument("bucket")
@click.option(
    "--wait",
    is_flag=True,
    help="Wait for the end. Exit with 1 if an object failed or the job ended early.",
)
async def start(client: api.Client, *, bucket: str, wait: bool, is_json: bool) -> int:
    import asyncio  # noqa: PLC0415 - keeps `--help` fast

    found = await api.post(client, api.BucketCompression, "compression/job", bucket=bucket)
    await client.run_job("compression", bucket)
    wait = wait or client.has_store_open
    obstacle = ""
    if wait:
        echo("Waiting for the job, which works on one bucket at a time.", err=True)
    while wait and found.job and found.job.is_running:
        is_new_obstacle = found.job.obstacle not in {"", obstacle}
        obstacle = found.job.obstacle
        if is_new_obstacle and client.has_store_open:
            break
        if not show_progress(_job_line(found)) and is_new_obstacle:
            echo(_job_line(found), err=True)
        await asyncio.sleep(_POLL_S)
        found = await api.get(client, api.BucketCompression, "compression/bucket", bucket=bucket)
    show_progress()
    echo_response(found, [_job_line(found)], is_json=is_json)
    has_failed = found.job is None or bool(found.job.failed or found.job.obstacle)
    return 1 if wait and has_failed else 0


@admin_command(
    compression,
    "cancel",
    "Stop compressing a bucket's existing objects.",
    "compression cancel logs",
)
@click.argument("bucket")
async def cancel(client: api.Client, *, bucket: str, is_json: bool) -> None:
    found = api.decode(
        api.BucketCompression,
        await client.api("DELETE", "compression/job", query={"bucket": bucket}),
    )
    echo_response(found, [_job_line(found)], is_json=is_json)


def _mode(setting: api.StoreCompression | api.BucketCompression) -> str:
    if not setting.is_enabled:
        return "off"
    return "on, also encrypted" if setting.allows_encrypted else "on, except encrypted"


def _share(part: int, whole: int) -> str:
    return f"{format_size(part)} ({min(1, part / max(1, whole)):.0%})"


def _job_line(found: api.BucketCompression) -> str:
    """Describe the state and the results of the job that compresses a bucket's existing objects."""
    job = found.job
    if job is None:
        return f"{found.bucket}: no job has run."
    state = (
        f"has examined {_share(job.examined_bytes, found.size_bytes)}"
        if job.is_running
        else "has ended"
    )
    line = f"{found.bucket}: the job {state}, and has saved {format_size(job.saved_bytes)}."
    if job.obstacle:
        line += f" It {'waits' if job.is_running else 'did not finish'}: {job.obstacle}."
    if job.shared:
        shared = counted(job.shared, "object or part", "objects or parts")
        line += f" It skipped {shared} whose files a bucket without compression shares."
    if job.skipped:
        skipped = counted(job.skipped, "encrypted version")
        line += f" It skipped {skipped} (SSE-C, or not included by `compression set --encrypted`)."
    if job.failed:
        line += f" {counted(job.failed, 'version')} failed, last {job.last_failure}"
    return line
