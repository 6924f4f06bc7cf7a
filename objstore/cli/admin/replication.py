"""The command group `replication`: status, resync and verification of bucket replication."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from http.client import HTTPException
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response, echo_row, show_progress, suggest, with_store
from objstore.model.plural import counted
from objstore.model.sizes import format_size

__all__ = ["replication"]

_STEP_TIMEOUT_S: Final = 900.0
_RETRY_PAUSES_S: Final = (0.1, 0.5, 2, 4, 8)
_TRANSIENT: Final = ("DestinationUnavailable", "ServiceUnavailable", "SlowDown", "InternalError")
_LOG_EVERY_S: Final = 10.0
_REMEDIES: Final = {
    ("missing",): "enable paused rules, and run `{resync}`.",
    ("content", "metadata", "date"): "delete the replica by its version ID, then resync. If the destination "
    "replicates version deletions back, first copy the version to a new one at the source.",
    ("tags", "lock"): "set the source's values on the replica. "
    "A store without tags keeps this difference; `{status}` shows what was dropped.",
    ("extra", "order"): "delete the versions that only the destination has.",
    ("catalog",): "`{status}` shows what the catalog waits for. If it shows nothing, "
    "and the destination has no commits of its own, resync.",
    ("unverified",): "correct the cause. For a store with its own version IDs, add --current-only.",
}  # fmt: skip

_destination_option: Final = click.option(
    "--destination",
    default="",
    metavar="TARGET/BUCKET",
    help="Only this destination.  [default: all]",
)


replication: Final = command_group(
    "replication",
    "Check, resync and verify bucket replication. To set it up, use `target add` and S3's PutBucketReplication.",
    "replication status photos",
    "replication verify photos",
)


def _path(bucket: str) -> str:
    return f"buckets/{quote(bucket, safe='')}/replication"


@admin_command(
    replication,
    "status",
    "Show the backlog and the failures of each destination.\n\nExit code: 0 nothing is failing; 1 otherwise.",
    "replication status photos",
    reads=True,
)
@click.argument("bucket")
async def status(client: api.Client, bucket: str, *, is_json: bool) -> int:
    report = await api.get(client, api.ReplicationReport, _path(bucket))
    destinations = report.destinations
    lines: list[str] = []
    for destination in destinations:
        lines += _status_lines(bucket, destination)
    echo_response(report, lines or ["The bucket has no replication rules."], is_json=is_json)
    has_problem = any(one.error or one.failed or one.catalog_error for one in destinations)
    return 1 if has_problem else 0


def _status_lines(bucket: str, one: api.DestinationStatus) -> Iterator[str]:
    name = f"{one.name} (paused)" if one.is_paused else one.name
    yield f"{name}: {counted(one.backlog, 'change')} waiting, {one.lag_seconds:.0f} s behind, {one.failed:,} failed"
    if one.is_scanning and one.is_paused:
        yield "  More versions may be waiting. A scan will find them when a rule is enabled."
    elif one.is_scanning:
        yield f"  Scanning: {counted(one.scanned, 'version')} so far"
    if one.error:
        yield f"  Error: {with_store(one.error)}"
    if one.catalog == "waiting":
        yield f"  The Iceberg catalog is missing or stale: {with_store(one.catalog_error or 'it follows its files')}"
    if one.lost_deletes:
        yield f"  Up to {counted(one.lost_deletes, 'version deletion')} will not be sent. `replication verify` lists them."
    for dropped in one.dropped:
        yield f"  Sent {counted(dropped.count, 'change')} without {dropped.name}: {dropped.effect}"
    for failure in one.failures:
        note = ", not retried" if failure.is_final else ""
        yield f"  {failure.operation} {failure.key} ({failure.version_id}{note}): {failure.cause}"
    if any(failure.is_final for failure in one.failures):
        yield f"  After you have corrected the cause, retry with `{suggest('replication resync', bucket)}`."


@admin_command(
    replication,
    "resync",
    "Send every version that the rules cover and a destination lacks.\n\nThe server does this in the background.",
    "replication resync photos --destination site-b/photos",
)
@click.argument("bucket")
@_destination_option
async def resync(client: api.Client, bucket: str, destination: str, *, is_json: bool) -> None:
    await client.api("POST", f"{_path(bucket)}/resync", {"destination": destination})
    line = f"Requested a resync. `{suggest('replication status', bucket)}` shows its progress."
    echo_response({"ok": True}, [line], is_json=is_json)


@admin_command(
    replication,
    "verify",
    "Compare a bucket with its replicas, and list each difference.\n\n"
    "It compares versions, delete markers, content, metadata, tags and locks, and changes nothing. --json prints JSON lines. "
    "Exit code: 0 no difference; 1 differences or unverified versions; 2 the comparison did not finish.",
    "replication verify photos",
    "replication verify photos --prefix 2026/ --deep --json",
    reads=True,
)
@click.argument("bucket")
@_destination_option
@click.option("--prefix", default="", metavar="PREFIX", help="Only keys with this prefix.")
@click.option("--deep", is_flag=True, help="Read every body, even if the stored digests match.")
@click.option("--current-only", is_flag=True, help="Ignore noncurrent versions.")
async def verify(
    client: api.Client, /, *, bucket: str, destination: str, is_json: bool, **request: Any
) -> int:
    try:
        found = (await _call(client, api.ReplicationReport, "GET", _path(bucket))).destinations
    except RequestError as error:
        echo(f"{error.code}: {error}", err=True)
        return 2
    codes = []
    for one in found:
        if destination not in {"", one.name}:
            continue
        if one.backlog or one.is_scanning:
            echo(f"{one.name}: changes that are not sent yet count as differences.", err=True)
        run = _Run(bucket, one.name, is_json=is_json)
        try:
            await run.compare(client, request)
        except RequestError as error:
            run.error = f"{error.code}: {error}"
        codes.append(run.summarize())
    if not codes:
        names = ", ".join(one.name for one in found) or "none"
        echo(f"Nothing was verified. The bucket's replication destinations are: {names}.", err=True)
    return max(codes, default=2)


async def _call(
    client: api.Client, kind: type[api.T], method: str, path: str, body: Any = None
) -> api.T:
    """Call the admin API, and outlast a short outage of either side."""
    for pause_s in (0, *_RETRY_PAUSES_S):
        await asyncio.sleep(pause_s)
        try:
            return api.decode(kind, await client.api(method, path, body, timeout_s=_STEP_TIMEOUT_S))
        except (OSError, HTTPException) as error:
            last = RequestError("ServerUnavailable", f"The server does not respond: {error}")
        except RequestError as error:
            if error.code not in _TRANSIENT:
                raise
            last = error
    raise last


class _Run:
    """The verification of one destination. It prints differences as they arrive, and progress on standard error."""

    def __init__(self, bucket: str, destination: str, *, is_json: bool) -> None:
        self._bucket = bucket
        self._destination = destination
        self._is_json = is_json
        self._counts = Counter(verified=0, verified_bytes=0, not_covered=0, failed=0)
        self._kinds: Counter[str] = Counter()
        self._listed: Counter[str] = Counter()
        self._logged_s = time.monotonic()
        self.error = ""

    async def compare(self, client: api.Client, request: Mapping[str, Any]) -> None:
        document = {**request, "destination": self._destination, "after": ""}
        path = f"{_path(self._bucket)}/verify"
        while document["after"] is not None:
            step = await _call(client, api.VerificationStep, "POST", path, document)
            document["after"] = step.next
            self._counts.update(verified=step.verified, verified_bytes=step.verified_bytes)
            self._counts.update(not_covered=step.not_covered, failed=len(step.failures))
            self._listed[step.phase] += step.listed
            show_progress()
            for one, row in api.rows(step, "failures", step.failures):
                self._kinds.update(one.differences)
                name = f"{one.key} ({one.version_id})" if one.version_id else one.key
                self._print("failure", row, f"{','.join(one.differences):<10} {name}: {one.reason}")
            self._show_progress(step.phase)

    def summarize(self) -> int:
        """Return the exit code."""
        show_progress()
        counts = self._counts
        name = self._destination
        line = f"{name}: verified {counted(counts['verified'], 'version')} ({format_size(counts['verified_bytes'])})."
        if self._kinds or not self.error:
            kinds = ", ".join(f"{count:,} {kind}" for kind, count in sorted(self._kinds.items()))
            line += f" Differences: {kinds or 'none'}."
        if counts["not_covered"]:
            line += f" No rule covers {counted(counts['not_covered'], 'other version')}."
        self._print("summary", {**counts, "differences": self._kinds, "error": self.error}, line)
        resync = suggest("replication resync", self._bucket)
        status = suggest("replication status", self._bucket)
        for group, remedy in _REMEDIES.items():
            if seen := [kind for kind in group if kind in self._kinds]:
                echo(
                    f"For {', '.join(seen)}: {remedy.format(resync=resync, status=status)}",
                    err=True,
                )
        if not (counts["verified"] or self._kinds or self.error):
            echo(f"{name}: there was nothing to compare. Check --prefix and the rules.", err=True)
        if self.error:
            echo(f"{name}: the comparison did not finish. {self.error}", err=True)
            return 2
        return 1 if self._kinds else 0

    def _print(self, kind: str, fields: Mapping[str, Any], line: str) -> None:
        row = {"type": kind, "bucket": self._bucket, "destination": self._destination, **fields}
        echo_row(row, line, is_json=self._is_json)

    def _show_progress(self, phase: str) -> None:
        size = format_size(self._counts["verified_bytes"])
        line = f"{self._listed[phase]:,} {phase} versions, {size} verified, {self._counts['failed']:,} differ"
        if not show_progress(line) and time.monotonic() > self._logged_s + _LOG_EVERY_S:
            self._logged_s = time.monotonic()
            click.echo(line, err=True)
