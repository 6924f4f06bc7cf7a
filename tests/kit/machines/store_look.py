"""Inspection of many stores in sequence by one process, which avoids the startup time of a server for each.

    with StoreLook(tuned=SMALL) as look:
        seen = look.into(Question(directories, ["/bucket", "/bucket/key"]))

The product code opens each store as a server does and serves signed requests, only without sockets. Its changes to the store
persist. It runs in a separate process, because a store that cannot be trusted terminates the process.
"""

from __future__ import annotations

import asyncio
import logging
import pickle
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import IO, Any, Self, cast

import xxhash

from objstore.testing.raw_client import RawCall, RawClient

__all__ = ["Question", "Seen", "StoreLook", "digest_of", "probe_query"]

ROOT = Path(__file__).resolve().parents[3]
KEYS = "test-access-key", "test-secret-key-0123456789"
COUNTERS = """
SELECT number, objects, size_bytes, count(current), ifnull(sum(size), 0) FROM shards
LEFT JOIN (SELECT shard, size, 1 AS current FROM objects
    UNION ALL SELECT shard, size, NULL FROM versions WHERE key < x'ff') ON shard = number
GROUP BY number HAVING objects <> count(current) OR size_bytes <> ifnull(sum(size), 0)
"""


@dataclass(frozen=True, slots=True)
class Question:
    """What to look at."""

    directories: Sequence[Path]
    bucket: str
    paths: Sequence[str]
    """Buckets and objects, or other GET requests as `path?name` or `path?name=value`."""
    uploads: Sequence[tuple[str, str, bytes]] = ()
    """Path, id and end of uploads that may be open: they are completed."""
    writable: Sequence[str] = ()
    """Paths of objects that must be writable if their bucket exists."""


@dataclass(slots=True)
class Seen:
    """What a store holds."""

    bodies: dict[str, bytes | None] = field(default_factory=dict)
    """Digests of what is there, also of completed uploads; None for what is not."""
    listed: set[str] = field(default_factory=set)
    faults: list[str] = field(default_factory=list)
    """What is wrong whatever was acknowledged."""


def digest_of(body: bytes) -> bytes:
    """Return what stands for a body."""
    return xxhash.xxh3_128_digest(body)


def probe_query(probe: str) -> tuple[str, tuple[tuple[str, str], ...]]:
    """Split an entry of `Question.paths` into its path and its query."""
    path, _, query = probe.partition("?")
    name, _, value = query.partition("=")
    return path, ((name, value),) if name else ()


class StoreLook:
    """The process, seen from the tests."""

    def __init__(self, tuned: Mapping[str, Any]) -> None:
        self._tuned = dict(tuned)
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self._end()

    def into(self, question: Question) -> Seen:
        """Look into a store that nobody serves."""
        process = self._process or self._start()
        asked, told = cast("IO[bytes]", process.stdin), cast("IO[bytes]", process.stdout)
        pickle.dump(question, asked)
        asked.flush()
        try:
            return cast("Seen", pickle.load(told))
        except EOFError:
            return Seen(faults=[f"the process ended with {self._end()}"])

    def _start(self) -> subprocess.Popen[bytes]:
        self._process = subprocess.Popen(
            [sys.executable, "-c", f"from {__name__} import main; main()"],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        pickle.dump(self._tuned, cast("IO[bytes]", self._process.stdin))
        return self._process

    def _end(self) -> int:
        process, self._process = self._process, None
        if process is None:
            return 0
        with process:
            cast("IO[bytes]", process.stdin).close()
            return process.wait()


# --- in the process itself


def main() -> None:
    """Answer questions until nobody asks."""
    import structlog

    from objstore.server.process.event_loop import new_event_loop
    from tests.kit.machines.tuning import tune

    asked, told = sys.stdin.buffer, sys.stdout.buffer
    sys.stdout = sys.stderr
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    tune(pickle.load(asked))
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        while True:
            try:
                question = pickle.load(asked)
            except EOFError:
                return
            seen = Seen()
            try:
                runner.run(_look(question, seen))
                _look_inside(question.directories, seen)
            except Exception as error:  # noqa: BLE001 - whatever it is, a user would meet it
                while isinstance(error, ExceptionGroup):
                    error = error.exceptions[0]
                seen.faults.append(f"{type(error).__name__}: {error}")
            pickle.dump(seen, told)
            told.flush()


async def _look(question: Question, seen: Seen) -> None:
    from objstore.config import settings as tree
    from objstore.operating_system.clock import SystemClock
    from objstore.server.node import open_node

    settings = tree.Settings(
        s3=tree.S3Settings(buckets=(question.bucket,)),
        storage=tree.StorageSettings(dirs=tuple(question.directories)),
        access=tree.AccessSettings(root_access_key=KEYS[0], root_secret_key=tree.Secret(KEYS[1])),
    )
    async with open_node(settings, clock=SystemClock()) as node:
        for path in question.paths:
            seen.bodies[path] = await _read(node.app, path)
        listed = await _ask(node.app, "GET", f"/{question.bucket}", ("list-type", "2"))
        seen.listed = {
            f"/{question.bucket}/{key}" for key in re.findall("<Key>(.*?)<", listed[1].decode())
        }
        for path, upload, end in question.uploads:
            await _ask(node.app, "POST", path, ("uploadId", upload), body=end)
            seen.bodies[path] = await _read(node.app, path)
        new = f"/{question.bucket}/new"
        await _ask(node.app, "PUT", new, body=b"new")
        if await _read(node.app, new) != digest_of(b"new"):
            seen.faults.append("it takes nothing new")
        for path in question.writable:
            if (await _ask(node.app, "PUT", path, body=b"new"))[0] not in {200, 404}:
                seen.faults.append(f"{path} cannot be written")


async def _read(app: Any, path: str) -> bytes | None:
    """Return the digest of an object, of nothing for a bucket, and None for what is not there."""
    path, query = probe_query(path)
    is_bucket = path.count("/") == 1 and not query
    status, body = await _ask(app, "GET", path, *([("location", "")] if is_bucket else query))
    if status == 404:
        return None
    if status != 200:
        raise AssertionError(path, status, body[:500])
    return digest_of(b"" if is_bucket else body)


async def _ask(
    app: Any, method: str, path: str, *query: tuple[str, str], body: bytes = b""
) -> tuple[int, bytes]:
    """Sign a request and give it to the application."""
    length = (("content-length", str(len(body))),) if method != "GET" else ()
    call = RawClient("127.0.0.1", 80, *KEYS).signed(RawCall(method, path, query, length, body))
    scope = {
        "type": "http",
        "http_version": "1.1",
        "method": method,
        "scheme": "http",
        "path": path,
        "raw_path": path.encode(),
        "query_string": call.query_string.encode(),
        "root_path": "",
        "headers": [(name.lower().encode(), value.encode()) for name, value in call.headers],
    }
    coming = [{"type": "http.request", "body": body, "more_body": False}]
    sent: list[dict[str, Any]] = []

    async def receive() -> dict[str, Any]:
        return coming.pop() if coming else {"type": "http.disconnect"}

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    await app(scope, receive, send)
    return sent[0]["status"], b"".join(bytes(message.get("body", b"")) for message in sent[1:])


def _look_inside(directories: Sequence[Path], seen: Seen) -> None:
    """Look at the files: nothing is lost, and what is counted is there."""
    import apsw

    from objstore.integrity.store_check import check_store
    from objstore.metadata.replicas.inspection.comparison import Agreement
    from objstore.metadata.sqlite.file import CATALOG_FILE_NAME

    check = check_store(directories)
    if check.unreadable or any(
        check.partitions[kind] for kind in (Agreement.DIFFERENT, Agreement.DAMAGED)
    ):
        seen.faults += check.lines()
    for file in [directory / CATALOG_FILE_NAME for directory in directories]:
        if file.exists():
            with closing(apsw.Connection(str(file))) as catalogue:
                if wrong := catalogue.execute(COUNTERS).fetchall():
                    seen.faults.append(f"counters are wrong: {wrong}")
