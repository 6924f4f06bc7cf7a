"""The importer's process. Being separate, it has a CPU of its own and cannot delay the server's liveness probe.

It reads one `ImportJob` from standard input, writes `Message` lines, and exits when the server closes that input or is killed.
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

__all__ = ["JOURNAL_NAME", "ImportJob", "Message", "run_importer"]

JOURNAL_NAME: Final = "journal.db"
_LINE_BYTES_MAX: Final = 1 << 20


class ImportJob(msgspec.Struct, frozen=True):
    """What the server asks of the process."""

    volumes: list[str]
    secrets: Secrets
    destination: S3Endpoint
    report: str
    ignore_etags: bool = False
    accepts_failures: bool = False
    is_trial: bool = False


class Message(msgspec.Struct, frozen=True):
    """The state of the import, with a warning or a failure if there is `text`."""

    progress: ImportProgress
    unverified: int
    text: str
    changes: list[str] = []
    """Only in the last message."""
    failed_settings: int = 0


class _OwnStore(Location):
    def __str__(self) -> str:
        """The journal names its destination, and must stay valid although each attempt has another port."""
        return "this store"


async def run_importer(job: ImportJob, on_message: Callable[[Message], None]) -> Message:
    """Run one pass, and return its last message. Raises `StartupError` unless the pass reached its end."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", __name__),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env={name: text for name, text in os.environ.items() if name[-6:].lower() != "_proxy"},
        limit=_LINE_BYTES_MAX,
        start_new_session=True,
    )
    last = Message(ImportProgress(), 0, "")
    try:
        if process.stdin and process.stdout:
            process.stdin.write(msgspec.json.encode(job) + b"\n")
            async for line in process.stdout:
                on_message(last := msgspec.json.decode(line, type=Message))
        code = await process.wait()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    if cause := f"its process exited with code {code}" if code else last.progress.error:
        raise StartupError(
            f"the import from MinIO did not finish: {cause}",
            next_step="remove the cause, and start the server again to resume",
        )
    return last


def _main() -> None:
    job = msgspec.json.decode(sys.stdin.buffer.readline(), type=ImportJob)
    Thread(target=_exit_with_server, daemon=True).start()
    from objstore.importer.run import run_import  # noqa: PLC0415 - the server does not need it

    def send(text: str = "", changes: Sequence[str] = ()) -> None:
        message = Message(
            report.progress, report.size_only, text, [*changes], report.failed_settings
        )
        sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
        sys.stdout.buffer.flush()

    report = Report(Path(job.report), (), send)
    options = ImportOptions(
        source=MinioDrives(
            tuple(map(Path, job.volumes)), job.secrets, is_in_place=True, is_trial=job.is_trial
        ),
        destination=_OwnStore(job.destination),
        journal=Path(job.report).with_name(JOURNAL_NAME),
        ignore_etags=job.ignore_etags,
        accepts_failures=job.accepts_failures or job.is_trial,
        # No client has written to the store, so whatever differs there is from an earlier attempt.
        overwrite=True,
        force_configuration=True,
    )
    keep_freed_memory()
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(run_import(options, report, SystemClock(), send))
        # The operator can accept that MinIO's data is unreadable, but not that the new store was full.
        report.progress.error = report.progress.error or report.outage[:TEXT_MAX]
    except (StartupError, OSError) as error:
        report.progress.error = str(error).replace("\n", "; ")
    send(changes=report.changes)


def _exit_with_server() -> None:
    os.read(0, 1)
    os._exit(1)


if __name__ == "__main__":
    _main()
