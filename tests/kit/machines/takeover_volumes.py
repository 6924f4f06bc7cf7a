"""Constructed volumes of MinIO, and forked `objstore-node` processes on them."""

from __future__ import annotations

import asyncio
import os
import signal
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.testing.ports import free_port
from tests.kit.machines.fork_server import fork_program, run_program
from tests.kit.machines.layouts import TINY
from tests.kit.minio_files import etag, write_file
from tests.kit.waiting import wait_until

__all__ = ["Site", "format_plain", "put_plain"]

_KEYS = "minio-root", "minio-root-password"
_HOOK = """
import os, sys
left = {count}
def hook(event, arguments):
    global left
    if event in {events!r}:
        left -= 1
        if left == 0:
            {action}
sys.addaudithook(hook)
"""


def format_plain(volume: Path) -> None:
    write_file(volume / ".minio.sys/format.json", {"format": "fs", "id": str(uuid.uuid4())})


def put_plain(volume: Path, name: str, body: bytes, **metadata: str) -> None:
    write_file(volume / name, body)
    fields = {"meta": {"etag": etag(body), **metadata}}
    write_file(volume / ".minio.sys/buckets" / name / "fs.json", fields)


class Site:
    """An operator's machine. `said` has the output of the last process."""

    def __init__(self, home: Path) -> None:
        self.home, self.said, self.url = home, "", ""
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "MINIO_ROOT_USER": _KEYS[0],
            "MINIO_ROOT_PASSWORD": _KEYS[1],
            "MINIO_BROWSER": "off",
            "OBJSTORE_ROOT_ACCESS_KEY": _KEYS[0],
            "OBJSTORE_ROOT_SECRET_KEY": _KEYS[1],
            "OBJSTORE_WORKERS": "1",
            "OBJSTORE_IMPORT_MINIO": "true",
        }

    def hook(
        self, events: Sequence[str], count: int, action: str = "os.kill(os.getpid(), 9)"
    ) -> dict[str, str]:
        """Return variables that make a process run a statement before the nth of these audit events."""
        folder = self.home / f"hook-{uuid.uuid4()}"
        write_file(
            folder / "sitecustomize.py",
            _HOOK.format(events=events, count=count, action=action).encode(),
        )
        return {"PYTHONPATH": str(folder)}

    def run(self, *words: object, **variables: str) -> int:
        done = run_program(words, self.environment | variables, tuned=TINY)
        self.said = done.stdout + done.stderr
        assert "Traceback" not in self.said, self.said
        return done.returncode

    @contextmanager
    def server(
        self, *arguments: Path | str, command: str = "server", **variables: str
    ) -> Iterator[int | None]:
        """Yield None if the server is up, or else its exit code. It is killed after the block."""
        log, address = self.home / "log", f"127.0.0.1:{free_port()}"
        log.write_text("")
        words = [command, *arguments, "--address", address]
        last_line = " Online, "
        if command == "serve":
            words.append("--console-address=")
            last_line = "Durability "
        process = fork_program(words, self.environment | variables, log, tuned=TINY)
        try:
            wait_until(
                lambda: process.poll() is not None or last_line in log.read_text(),
                log.read_text,
                every_s=0.01,
            )
            self.said, self.url = log.read_text(), f"http://{address}"
            assert "Traceback" not in self.said, self.said
            yield process.poll()
        finally:
            process.send_signal(signal.SIGKILL)
            process.wait()

    def request(self, method: str, name: str, keys: tuple[str, str] = _KEYS, **more: Any) -> Any:
        """Raises `OutboundError`."""

        async def send() -> Any:
            bucket, _, key = name.partition("/")
            async with S3Client(S3Endpoint(self.url, *keys), SystemClock()) as client:
                return await client.request(method, bucket, key.encode(), **more)

        return asyncio.run(send())
