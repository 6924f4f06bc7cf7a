"""The command `lifecycle preview`: a dry run of lifecycle rules."""

from __future__ import annotations

import json
from collections.abc import Iterator
from io import BytesIO
from typing import Any, BinaryIO, Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group, hidden_flag
from objstore.cli.output import echo_response, format_size, show_progress
from objstore.model.plural import counted

__all__ = ["lifecycle", "preview_rules"]

_FILE_BYTES_MAX: Final = 4 * 1024 * 1024
_ACTIONS: Final = {
    "delete_current": ("permanently deletes {}", "object"),
    "add_delete_marker": ("hides {} behind a delete marker", "object"),
    "delete_noncurrent": ("permanently deletes {}", "noncurrent version"),
    "remove_delete_marker": ("removes {}", "expired delete marker"),
    "transition": ("transitions {} to {}", "version"),
    "abort_upload": ("aborts {}", "incomplete upload"),
    "locked": ("cannot delete {} because of object lock", "version"),
    "awaits_replication": ("waits for the replication of {}", "version"),
}


lifecycle: Final = command_group(
    "lifecycle",
    "Preview what lifecycle rules would delete. Save the rules with any S3 client or in the console.",
    "lifecycle preview logs --rules rules.json",
)


@admin_command(
    lifecycle,
    "preview",
    "Show what lifecycle rules would delete or transition, without changing anything.",
    "lifecycle preview logs --rules rules.json",
    "lifecycle preview logs --at 2030-01-31 --json",
    reads=True,
)
@click.argument("bucket")
@click.option(
    "--rules",
    "file",
    type=click.File("rb"),
    metavar="FILE",
    help="Rules as XML, AWS CLI JSON or `mc ilm rule export` JSON; `-` for standard input.  [default: the saved rules]",
)
@click.option(
    "--at", metavar="DATE", help="Include actions until this date or time (UTC).  [default: now]"
)
@click.option("--prefix", default="", metavar="PREFIX", help="Examine only keys with this prefix.")
@click.option(
    "--limit",
    "samples",
    type=click.IntRange(0, 1000),
    default=5,
    show_default=True,
    metavar="COUNT",
    help="Number of keys to show for each rule and action.",
)
async def preview(
    client: api.Client, /, *, file: BinaryIO | None, is_json: bool, **request: Any
) -> None:
    if file is not None:
        request |= _read(file)
    report = await _scan(client, request)
    echo_response(report, _lines(report), is_json=is_json)


async def preview_rules(
    client: api.Client, bucket: str, rules: object
) -> tuple[dict[str, Any], Iterator[str]]:
    """Return what rules in AWS's JSON would do now, as a report and as text."""
    request = _read(BytesIO(json.dumps(rules).encode()))
    report = await _scan(client, request | {"bucket": bucket, "samples": 5})
    return report, _lines(report)


def _read(file: BinaryIO) -> dict[str, Any]:
    from objstore.cli.admin.lifecycle_file import read_rule_file  # noqa: PLC0415 - keeps `--help` fast

    name = getattr(file, "name", "<stdin>")
    data = file.read(_FILE_BYTES_MAX + 1)
    if len(data) > _FILE_BYTES_MAX:
        raise RequestError("InvalidRuleFile", f"{name}: the file is larger than 4 MiB")
    try:
        return read_rule_file(data)._asdict()
    except ValueError as error:
        raise RequestError("InvalidRuleFile", f"{name}: {error}") from error


async def _scan(client: api.Client, request: dict[str, Any]) -> dict[str, Any]:
    """Fetch all pages and add them up. Progress goes to standard error: on one line in a terminal, otherwise now and then."""
    totals: dict[tuple[str, str, str], dict[str, Any]] = {}
    scanned = 0
    pages = 0
    after: str | None = ""
    while after is not None:
        page = await api.post(
            client, api.LifecyclePreview, "lifecycle-preview", **request, after=after
        )
        scanned += page.scanned
        pages += 1
        after = page.next
        for result, row in api.rows(page, "results", page.results):
            group = (result.rule_id, result.action, result.storage_class)
            total = totals.setdefault(group, row | {"count": 0, "bytes": 0, "samples": []})
            for name in ("count", "bytes", "samples"):
                total[name] += row[name]
            del total["samples"][request["samples"] :]
        progress = f"Examined {scanned:,} versions and uploads so far"
        if not show_progress(progress if after else "") and after and pages % 20 == 1:
            click.echo(progress, err=True)
    results = [totals[group] for group in sorted(totals)]
    return {"bucket": request["bucket"], "at": page.at, "scanned": scanned, "results": results}


def _lines(totals: dict[str, Any]) -> Iterator[str]:
    report = api.decode(api.LifecyclePreview, totals | {"includes_uploads": True, "next": None})
    at = report.at.replace(".000Z", "Z")
    for result in report.results:
        phrase, noun = _ACTIONS[result.action]
        action = phrase.format(counted(result.count, noun), result.storage_class)
        yield f"Rule {result.rule_id} {action} ({format_size(result.bytes)})"
        for sample in result.samples:
            version = sample.version_id
            suffix = "" if version in {None, "null"} else f"  (version {version})"
            yield f"  {sample.due[:10]}  {format_size(sample.size):>10}  {sample.key}{suffix}"
        if result.samples and (more := result.count - len(result.samples)):
            yield f"  ... and {more:,} more"
    if not report.results:
        yield f"No action is due by {at}."
    examined = counted(report.scanned, "version or upload", "versions and uploads")
    yield f"Dry run until {at}: examined {examined}, changed nothing."


hidden_flag(preview, "--limit", "--samples")
