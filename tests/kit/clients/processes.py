"""Connections spread over all processes of a server, and discovery of its worker processes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

__all__ = ["scatter", "workers_of"]


def scatter(client: Any) -> Any:
    """Have a boto3 client open a connection for every request: the kernel spreads them over the processes."""
    client.meta.events.register("before-send", _close_after_answer)
    return client


def _close_after_answer(request: Any, **_: object) -> None:
    request.headers["Connection"] = "close"


def workers_of(server: Any) -> list[int]:
    """Return the process ids of the workers that run below a server, which may have an etcd there, too."""
    children = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text(encoding="ascii")
    return [pid for pid in map(int, children.split()) if b"\0worker-" in _command(pid)]


def _command(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""
