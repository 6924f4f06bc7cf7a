"""The command `objstore-node import`."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote_to_bytes

import click

from objstore.cli.errors import print_startup_error
from objstore.cli.options import (
    DIRECTORY,
    Parsed,
    RespondingPath,
    duration,
    expand_ranges,
    hidden_flag,
    json_option,
    option_group,
)
from objstore.cli.output import echo, format_size, json_result, show_progress
from objstore.cli.rollback_notice import LEVEL_TIMEOUT_S, rollback_notice
from objstore.config.quantities import parse_size
from objstore.importer.directory import internal_format
from objstore.importer.options import ImportOptions, Location, MinioDrives, Secrets
from objstore.importer.report import Report
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.outbound.credentials import ProviderChain
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.server.process.allocator import keep_freed_memory

__all__ = ["import_"]

_FILE: Final = RespondingPath(dir_okay=False, path_type=Path)
_EXISTING: Final = RespondingPath(exists=True, dir_okay=False, path_type=Path)
_LOG_EVERY_TICKS: Final = 10
_FLAGS: Final = {
    "--dry-run": "Count what would be copied, and list known obstacles. Change nothing.",
    "--watch": "Repeat the import until it is interrupted.",
    "--verify": "Compare content, metadata, tags and locks instead of copying, and list each difference.",
    "--deep": "With --verify or --dry-run, read every original. Otherwise, reread the tags and locks of all versions.",
    "--overwrite": "Replace or hide what others wrote at the destination, and repair the differences that --verify found.",
    "--no-delete": "Keep imported versions that were deleted at the source.",
    "--no-configuration": "Copy no bucket configurations besides versioning and object lock, and no users from drives.",
    "--force-configuration": "Also apply bucket configurations if the destination holds other objects, or keys have failed.",
    "--ignore-etags": "Do not treat the source's ETags as MD5 digests.",
    "--source-anonymous": "Read the source without credentials.",
    "--source-instance-metadata": "Also ask the EC2 instance metadata service for the source's credentials.",
}


_with_flags: Final = option_group(
    *(click.option(name, is_flag=True, help=text) for name, text in _FLAGS.items())
)


@click.command("import", short_help="Copy an S3 server, MinIO's drives or a directory.")
@click.argument("source")
@click.argument("more", metavar="[DIR]...", nargs=-1)
@click.option(
    "--to",
    required=True,
    metavar="URL",
    help="The destination's S3 endpoint, optionally with /BUCKET.",
)
@_with_flags
@click.option(
    "--iam", type=_EXISTING, help="Also import this file from `mc admin cluster iam export`."
)
@click.option(
    "--include",
    multiple=True,
    metavar="PATTERN",
    help="Only BUCKET/KEY like this, such as 'photos/2026/*'. Repeatable.",
)
@click.option(
    "--bandwidth",
    default="0",
    type=Parsed("SIZE", lambda text: parse_size(text.removesuffix("/s"))),
    help="Bytes per second, such as 200MB. Default: no limit.",
)
@click.option(
    "--concurrency",
    "parallel",
    type=click.IntRange(1, 256),
    default=32,
    show_default=True,
    help="Keys to copy at once. As many large ones run beside them.",
)
@click.option(
    "--retries",
    type=click.IntRange(0),
    default=6,
    show_default=True,
    help="Retries of a request in one pass.",
)
@click.option(
    "--interval",
    default="5s",
    show_default=True,
    type=duration(),
    help="The pause between passes of --watch.",
)
@click.option(
    "--journal", type=_FILE, help="The journal. Default: a file in ~/.local/state/objstore."
)
@click.option(
    "--report", type=_FILE, help="Write all failures and a summary to this file, as JSON lines."
)
@click.option("--source-profile", metavar="NAME", help="The AWS profile for the source.")
@click.option(
    "--source-region",
    default="us-east-1",
    show_default=True,
    help="The region to try first. Each bucket's own region is followed.",
)
@click.option(
    "--region", default="us-east-1", show_default=True, help="The region of the destination."
)
@click.option(
    "--ca-file",
    "ca",
    type=_EXISTING,
    multiple=True,
    help="Also trust the CA certificates in this PEM file. Repeatable.",
)
@json_option
def import_(
    source: str,
    more: tuple[str, ...],
    to: str,
    include: tuple[str, ...],
    report: Path | None,
    *,
    is_json: bool,
    **given: Any,
) -> int:
    """Copy SOURCE into objstore, with version IDs, dates, tags, locks and bucket configurations.

    SOURCE is a directory, or an S3 endpoint such as http://minio:9000, optionally with /BUCKET or /BUCKET/PREFIX. Run the same
    command again to resume, or to copy what has changed.

    SOURCE and DIR can also be all drives of a stopped MinIO, in any order. They are only read, and their users and policies are
    imported too. Set MINIO_ROOT_USER, MINIO_ROOT_PASSWORD and MINIO_KMS_SECRET_KEY as MinIO had them.

    The source's keys are read from SOURCE_ACCESS_KEY, SOURCE_SECRET_KEY and SOURCE_SESSION_TOKEN. Without them, AWS credentials
    are used if there are any. The destination's keys are read from DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY, or else
    OBJSTORE_ROOT_ACCESS_KEY and OBJSTORE_ROOT_SECRET_KEY.

    The exit code is 0 if everything was imported or verified, 1 after failures or differences, 2 if the import cannot start, and
    130 if it was interrupted.

    \b
    Examples:
      objstore-node import /mnt/disk1 /mnt/disk2 --to http://new:9000
      objstore-node import http://minio:9000 --to http://new:9000 --watch
      objstore-node import http://minio:9000 --to http://new:9000 --verify
      objstore-node import https://s3.amazonaws.com --to http://new:9000
      objstore-node import ./files --to http://new:9000/files
    """  # noqa: D301 - what click reads
    try:
        _watch_directories((source, *more))
        options = _options((source, *more), to, given)
        display = _Display(options)
        results = display.report = Report(report, include, display.show)
        results.shows_all = options.verify
        _run(options, display)
    except StartupError as error:
        return print_startup_error(error, "objstore-node cannot import:")
    except OSError as error:
        raise click.ClickException(
            f"cannot write {error.filename or 'the report'}: {error.strerror}"
        ) from error
    with json_result(is_json=is_json) as result:
        result.update(results.summary(), state=results.state)
        display.summarize(has_file=report is not None or options.verify)
    return {"finished": 0, "failed": 1}.get(results.state, 130)


hidden_flag(import_, "--ca-file", "--ca")
hidden_flag(import_, "--concurrency", "--parallel")


def _run(options: ImportOptions, display: _Display) -> None:
    from objstore.importer.run import run_import  # noqa: PLC0415 - `--help` needs neither import
    from objstore.server.process.event_loop import new_event_loop  # noqa: PLC0415 - see above

    async def read_level() -> object:
        async with (
            asyncio.timeout(LEVEL_TIMEOUT_S),
            S3Client(options.destination.endpoint, SystemClock()) as client,
        ):
            return json.loads((await client.request("GET", "_", b"api/v1/feature-level")).body)

    async def main() -> None:
        task = asyncio.current_task()
        for number in (signal.SIGINT, signal.SIGTERM) if task else ():
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)  # type: ignore[union-attr] # checked above
        with suppress(asyncio.CancelledError):
            async with rollback_notice(read_level, is_reading=options.dry_run or options.verify):
                await run_import(options, display.report, SystemClock(), display.tick)

    keep_freed_memory()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(main())


def _options(sources: tuple[str, ...], to: str, given: dict[str, Any]) -> ImportOptions:
    _check_flags(given)
    ca_pem = "\n".join(_pem(path) for path in given.pop("ca"))
    side = "DESTINATION" if os.environ.get("DESTINATION_ACCESS_KEY") else "OBJSTORE_ROOT"
    destination = _location(to, side, given.pop("region"), ca_pem)
    if not destination.endpoint.access_key:
        raise click.UsageError(
            "set DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY to the destination's root keys"
        )
    region = given.pop("source_region")
    chain = _source_chain(given)
    if drives := _drives(sources, destination, given):
        return ImportOptions(source=drives, destination=destination, **given)
    source = sources[0]
    if "://" not in source:
        return ImportOptions(
            source=_directory(source, destination), destination=_as_folder(destination), **given
        )
    origin = _location(source, "SOURCE", region, ca_pem)
    if not (origin.endpoint.access_key and chain and chain.optional):
        endpoint = S3Endpoint(origin.endpoint.url, region=region, ca_pem=ca_pem, chain=chain)
        origin = Location(endpoint, origin.bucket, origin.prefix)
    if destination.prefix or (destination.bucket and not origin.bucket):
        raise click.UsageError(
            "objects keep their keys, so --to can only name a bucket, and only if SOURCE names one"
        )
    if origin.endpoint.url == destination.endpoint.url and destination.bucket in (
        "",
        origin.bucket,
    ):
        raise click.UsageError("SOURCE and --to are the same")
    return ImportOptions(source=origin, destination=destination, **given)


def _check_flags(given: dict[str, Any]) -> None:
    if given["verify"] and (given["watch"] or given["dry_run"] or given["iam"]):
        raise click.UsageError("--verify cannot be combined with --watch, --dry-run or --iam")
    if given["watch"] and given["dry_run"]:
        raise click.UsageError("--watch cannot be combined with --dry-run")
    if given["force_configuration"] and given["no_configuration"]:
        raise click.UsageError("--force-configuration cannot be combined with --no-configuration")


def _watch_directories(sources: tuple[str, ...]) -> None:
    """A source can also be a URL, so click cannot apply the type `DIRECTORY` itself."""
    for directory in expand_ranges(text for text in sources if text and "://" not in text):
        DIRECTORY.convert(directory, None, click.get_current_context())


def _drives(sources: tuple[str, ...], to: Location, given: dict[str, Any]) -> MinioDrives | None:
    """Return MinIO's drives, or None if the source is one URL or one ordinary directory."""
    from objstore.importer.minio.drives import is_drive  # noqa: PLC0415 - `--help` does not need it

    is_local = all(text and "://" not in text for text in sources)
    if len(sources) == 1 and (to.bucket or not is_local):
        return None
    if to.bucket or not is_local:
        raise click.UsageError(
            "several sources must be the directories of MinIO's drives, and --to then names no bucket; "
            "select buckets with --include 'BUCKET/*'"
        )
    paths = tuple(sorted({path.resolve() for path in expand_ranges(sources)}))
    if len(paths) == 1 and not is_drive(paths[0]):
        return None
    if given["watch"]:
        raise click.UsageError("--watch follows a running MinIO, so it needs MinIO's URL")
    return MinioDrives(paths, Secrets.from_environment())


def _source_chain(given: dict[str, Any]) -> ProviderChain | None:
    """Take the credential options. Without any, the chain is optional, and SOURCE_ACCESS_KEY comes before it."""
    profile = given.pop("source_profile") or ""
    metadata = given.pop("source_instance_metadata")
    if not given.pop("source_anonymous"):
        return ProviderChain(
            profile=profile, instance_metadata=metadata, optional=not (profile or metadata)
        )
    if profile or metadata:
        raise click.UsageError(
            "--source-anonymous cannot be combined with --source-profile or --source-instance-metadata"
        )
    return None


def _pem(path: Path) -> str:
    content = path.read_bytes()
    is_utf16 = content[:2] in (b"\xff\xfe", b"\xfe\xff")
    return content.decode("utf-16" if is_utf16 else "ascii", errors="ignore")


def _directory(source: str, destination: Location) -> Path:
    if not source or not Path(source).is_dir():
        raise click.UsageError("SOURCE must be a directory, or a URL such as http://minio:9000")
    if reason := internal_format(Path(source).resolve()):
        raise click.UsageError(f"this directory cannot be imported: {reason}")
    if not destination.bucket:
        raise click.UsageError(
            "name the bucket for the directory: --to URL/BUCKET. For MinIO's drives, name each directory that has .minio.sys, "
            "as a user who can read it"
        )
    return Path(source).resolve()


def _as_folder(location: Location) -> Location:
    prefix = location.prefix.removesuffix(b"/")
    return Location(location.endpoint, location.bucket, prefix and prefix + b"/")


def _location(url: str, side: str, region: str, ca_pem: str) -> Location:
    scheme, _, rest = url.partition("://")
    host, _, path = rest.partition("/")
    if scheme not in ("http", "https") or "@" in host:
        raise click.UsageError(
            "a URL must look like https://HOST[:PORT][/BUCKET]; keys are read from the environment"
        )
    access_key, secret_key, token = (
        os.environ.get(f"{side}_{name}", "").strip()
        for name in ("ACCESS_KEY", "SECRET_KEY", "SESSION_TOKEN")
    )
    if bool(access_key) != bool(secret_key):
        raise click.UsageError(f"set both {side}_ACCESS_KEY and {side}_SECRET_KEY")
    bucket, _, prefix = path.partition("/")
    if not bucket.isascii():
        raise click.UsageError("a bucket name can have only ASCII characters")
    endpoint = S3Endpoint(f"{scheme}://{host}", access_key, secret_key, region, token, ca_pem)
    return Location(endpoint, bucket, unquote_to_bytes(os.fsencode(prefix)))


class _Display:
    """Progress on standard error: one line that is rewritten on a terminal, and otherwise a line every 10 seconds."""

    report: Report

    def __init__(self, options: ImportOptions) -> None:
        self._options = options
        self._ticks = 0

    def show(self, line: str) -> None:
        show_progress()
        echo(line, err=True)

    def tick(self) -> None:
        self._ticks += 1
        if not show_progress(self._line()) and self._ticks % _LOG_EVERY_TICKS == 0:
            self.show(self._line())

    def summarize(self, *, has_file: bool) -> None:
        show_progress()
        options = self._options
        report = self.report
        progress = self.report.progress
        copied = (
            f"{counted(progress.versions_copied, 'version')} ({format_size(progress.bytes_copied)})"
        )
        if options.verify:
            echo(f"Verified {counted(report.verified, 'version')}.")
            self._summarize_differences()
        elif options.dry_run:
            rate = options.bandwidth or 100_000_000
            duration = timedelta(seconds=progress.bytes_copied // rate)
            echo(f"Would copy {copied} and delete {progress.deleted:,}.")
            echo(f"At {format_size(rate, is_decimal=True)}/s, the bodies take {duration}.")
        else:
            echo(f"Copied {copied}, updated {report.updated:,}, deleted {progress.deleted:,}.")
        if report.is_from_minio and not options.verify:
            self.show(
                "MinIO stores the key /a/b as a/b. If your applications use such keys, "
                "start the destination with OBJSTORE_STRIP_LEADING_SLASHES=true."
            )
        if report.size_only:
            echo(
                f"Unverified: {report.size_only:,}. The source has no digest for them; --verify compares their bodies."
            )
        if progress.failed or report.warnings:
            more = "" if has_file else " --report FILE lists all of them."
            echo(f"Failures: {progress.failed:,}. Warnings: {report.warnings:,}.{more}")
        if report.state not in ("finished", "failed"):
            echo("Interrupted. Run the same command to resume.")

    def _summarize_differences(self) -> None:
        found = self.report.differences
        if found:
            counts = ", ".join(f"{count:,} {name}" for name, count in sorted(found.items()))
            echo(f"Differences: {counts}.")
        if found.keys() - {"extra", "unverified"}:
            echo(
                "To copy the source's versions, run this command with --overwrite instead of --verify."
            )
        if found["extra"]:
            echo(
                "An import deletes only the extra versions that it wrote. Delete the others at the destination."
            )

    def _line(self) -> str:
        report = self.report
        progress = self.report.progress
        done = report.verified if self._options.verify else progress.versions_copied
        left = f"{progress.versions_left:,} left ({format_size(progress.bytes_left)})"
        parts = [
            f"{report.state}: {counted(done, 'version')}",
            left if progress.is_listed else "listing",
        ]
        parts.append(f"{format_size(progress.bytes_per_second)}/s")
        if progress.lag_seconds is not None:
            parts.append(f"{progress.lag_seconds} s behind")
        if progress.failed:
            parts.append(f"{progress.failed:,} failed")
        if progress.error:
            parts.append(f"retrying: {progress.error}")
        return ", ".join(parts)
