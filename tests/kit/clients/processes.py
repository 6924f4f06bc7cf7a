"""Connections spread over all processes of a server, and discovery of its worker processes."""

from __future__ import annotations

import http.client
import ssl
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

__all__ = ["ONE_PROCESS", "answering_processes", "connect", "process_of", "scatter", "workers_of"]

ONE_PROCESS = {"OBJSTORE_WORKERS": "1"}
"""The environment of test servers, which would otherwise start a process for each CPU. `--workers` overrides it."""


def scatter(client: Any) -> Any:
    """Have a boto3 client open a connection for every request: the server spreads them over the processes."""
    client.meta.events.register("before-send", _close_after_answer)
    return client


def _close_after_answer(request: Any, **_: object) -> None:
    request.headers["Connection"] = "close"


def connect(server: Any, stack: ExitStack) -> http.client.HTTPConnection:
    """Return a connection that stays open until the stack closes."""
    if server.tls is None:
        connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=600)
    else:
        context = ssl.create_default_context(cafile=server.tls.authority)
        connection = http.client.HTTPSConnection("127.0.0.1", server.port, context=context)
    return stack.enter_context(closing(connection))


def process_of(connection: http.client.HTTPConnection) -> str:
    """Return the first part of a request ID, which names the process that responds."""
    connection.request("GET", "/")
    response = connection.getresponse()
    response.read()
    return response.headers["x-amz-request-id"][:8]


def answering_processes(server: Any) -> set[str]:
    """Return the processes that serve a number of simultaneous connections."""
    with ExitStack() as stack:
        return {process_of(connect(server, stack)) for _ in range(24)}


def workers_of(server: Any) -> list[int]:
    """Return the process ids of the workers that run below a server, which may have an etcd there, too."""
    children = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text(encoding="ascii")
    return [pid for pid in map(int, children.split()) if b"\0worker-" in _command(pid)]


def _command(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""
