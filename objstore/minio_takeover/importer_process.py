"""The child process that runs the importer. Being separate, it has a CPU of its own and cannot delay the liveness probe.

It reads one `ImportJob` from standard input, and writes each `ImporterMessage` as a line of JSON. It exits when the import ends,
or when the server closes that input or is killed.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Final

import msgspec

from objstore.importer.options import ImportOptions, Location, MinioDrives, Secrets
from objstore.importer.report import Report
from objstore.model.reports.import_progress import TEXT_MAX, ImportProgress
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Endpoint
from objstore.server.process.allocator import keep_freed_memory
from objstore.server.process.event_loop import new_event_loop

__all__ = ["JOURNAL_NAME", "ImportJob", "ImporterMessage", "run_importer"]

JOURNAL_NAME: Final = "journal.db"
_LINE_BYTES_MAX: Final = 1 << 20
"""The longest message that the server accepts. The last one has all differences, which can exceed asyncio's default."""


class ImportJob(msgspec.Struct, frozen=True):
    """The server's request to the importer process."""

    volumes: list[str]
    secrets: Secrets
    """MinIO's keys, which decrypt its files."""
    destination: S3Endpoint
    report: str
    """The path of the report file. The journal is in the same folder."""
    ignore_etags: bool = False
    accepts_failures: bool = False
    is_dry_run: bool = False
    """Import everything except the objects, for `review-minio`."""


class ImporterMessage(msgspec.Struct, frozen=True):
    """A progress report of the importer process."""

    progress: ImportProgress
    unverified: int = 0
    """The number of versions for which MinIO had no digest."""
    text: str = ""
    """A warning, a failure or a note for the log. Empty in a periodic report."""
    differences: list[str] = []
    """What objstore does differently from MinIO. Only the last message has them."""
    failed_settings: int = 0
    """How many of the failures cost no object."""


class _LocalStore(Location):
    """The server's own store as the destination of the import."""

    def __str__(self) -> str:
        """Return a name without the port. The journal records it, and must stay valid although each attempt has another port."""
        return "this store"


async def run_importer(
    job: ImportJob, on_message: Callable[[ImporterMessage], None] | None = None
) -> ImporterMessage:
    """Run the importer in a child process, pass its messages to `on_message` if there is one, and return the last message.

    Raises `StartupError` if the importer did not reach its end. Failures of single objects or settings are only counted.
    """
    command = [sys.executable, "-P", "-m", __name__]
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env=_environment_without_proxies(),
        limit=_LINE_BYTES_MAX,
        start_new_session=True,
    )
    last_message = ImporterMessage(ImportProgress())
    try:
        if process.stdin and process.stdout:
            process.stdin.write(msgspec.json.encode(job) + b"\n")
            async for line in process.stdout:
                last_message = msgspec.json.decode(line, type=ImporterMessage)
                if on_message is not None:
                    on_message(last_message)
        exit_code = await process.wait()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    cause = last_message.progress.error
    if exit_code != 0:
        cause = f"its process exited with code {exit_code}"
    if cause:
        raise StartupError(
            f"the import from MinIO did not finish: {cause}",
            next_step="remove the cause, and start the server again to resume",
        )
    return last_message


def _environment_without_proxies() -> dict[str, str]:
    """Return this process's variables except HTTP_PROXY and the like, because the importer must reach a loopback port."""
    return {
        name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")
    }


def _main() -> None:
    """Run the child process: read the job from standard input, import, and write messages to standard output."""
    job = msgspec.json.decode(sys.stdin.buffer.readline(), type=ImportJob)
    Thread(target=_exit_with_server, daemon=True).start()
    from objstore.importer.run import run_import  # noqa: PLC0415 - the server does not need it

    def send_message(text: str = "", differences: Sequence[str] = ()) -> None:
        message = ImporterMessage(
            progress=report.progress,
            unverified=report.size_only,
            text=text,
            differences=list(differences),
            failed_settings=report.failed_settings,
        )
        sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
        sys.stdout.buffer.flush()

    report = Report(Path(job.report), (), send_message)
    options = _import_options(job)
    keep_freed_memory()
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(run_import(options, report, SystemClock(), send_message))
        # An outage of the new store, such as a full drive, is an error. Unlike unreadable data, the operator cannot accept it.
        if not report.progress.error:
            report.progress.error = report.outage[:TEXT_MAX]
    except (StartupError, OSError) as error:
        report.progress.error = str(error).replace("\n", "; ")
    send_message(differences=report.changes)


def _import_options(job: ImportJob) -> ImportOptions:
    """Return the options with which the importer copies MinIO's drives into the server's new store."""
    volumes = tuple(Path(volume) for volume in job.volumes)
    return ImportOptions(
        source=MinioDrives(volumes, job.secrets, is_in_place=True, is_trial=job.is_dry_run),
        destination=_LocalStore(job.destination),
        journal=Path(job.report).with_name(JOURNAL_NAME),
        ignore_etags=job.ignore_etags,
        accepts_failures=job.accepts_failures or job.is_dry_run,
        # No client has written to the store, so whatever differs there is from an earlier attempt.
        overwrite=True,
        force_configuration=True,
    )


def _exit_with_server() -> None:
    """End this process as soon as the server is gone. The server sends nothing after the job, so the read returns only then."""
    os.read(0, 1)
    os._exit(1)


if __name__ == "__main__":
    _main()
