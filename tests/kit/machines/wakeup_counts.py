"""Counts of the wakeups and messages of a server process, which calls `install` from its `sitecustomize.py`."""

from __future__ import annotations

import json
import os
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from threading import Thread
from typing import Any

import uvloop

import objstore
from objstore.cluster.peers.bulk_pool import BulkPool
from objstore.etcd.client.json_api import EtcdClient
from objstore.metadata.replicas.writer.transaction import Transaction
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.frames import Request
from objstore.storage.new_files import NewFiles
from objstore.storage.shard_directory import ShardDirectory

__all__ = ["install", "prepare_counting"]

_counts: Counter[str] = Counter()
_HOOK = f"""
from pathlib import Path
from {__name__} import install

install(Path(__file__).parent)
"""


def prepare_counting(folder: Path) -> None:
    """Make `folder` a source tree whose servers write their counts there."""
    (folder / "objstore").symlink_to(Path(objstore.__file__).parent)
    (folder / "sitecustomize.py").write_text(_HOOK)


def install(folder: Path) -> None:
    """Keep the counts of this process, and its clock as `seconds`, in the file `PID.counts`."""

    class Loop(uvloop.Loop):
        def __init__(self) -> None:
            super().__init__()
            Thread(target=_publish, args=(folder / str(os.getpid()),), daemon=True).start()

        def call_later(self, delay: Any, callback: Any, *args: Any, **options: Any) -> Any:  # type: ignore[override]  # a spy
            counted = _counted(callback, lambda *_: ["timers"])
            return super().call_later(delay, counted, *args, **options)

    uvloop.new_event_loop = Loop
    for owner, method, names in (
        (Loop, "call_soon_threadsafe", lambda *_: ["handoffs"]),
        (EtcdClient, "_exchange", lambda *_: ["etcd"]),
        (FrameStream, "send", lambda _, f: ["calls", f.method] if isinstance(f, Request) else []),
        (BulkPool, "exchange", lambda _, name, *__: [f"bulk {name}"]),
        (NewFiles, "create", lambda *_: ["files"]),
        (NewFiles, "publish", lambda *_: ["files", "links"]),
        (ShardDirectory, "_sync", lambda *_: ["shard syncs"]),
        (ShardDirectory, "_sync_directory", lambda *_: ["shard syncs"]),
        (Transaction, "commit", lambda one: ["log syncs"] * one._is_synced),
    ):
        setattr(owner, method, _counted(getattr(owner, method), names))


def _counted(function: Callable[..., Any], names: Callable[..., list[str]]) -> Callable[..., Any]:
    def call(*args: Any, **options: Any) -> Any:
        _counts.update(names(*args))
        return function(*args, **options)

    return call


def _publish(path: Path) -> None:
    while True:
        path.with_suffix(".new").write_text(json.dumps({**_counts, "seconds": time.monotonic()}))
        path.with_suffix(".new").rename(path.with_suffix(".counts"))
        time.sleep(0.5)
