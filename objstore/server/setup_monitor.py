"""Warns in the status for as long as a node's setup file is not the one that the store has applied."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from pathlib import Path
from stat import S_ISREG
from typing import Final

from objstore.cluster.control.keys import SETUP_KEY
from objstore.cluster.control.view import ControlView
from objstore.server.request_path import Process
from objstore.setup.file import Setup, SetupError, load_setup
from objstore.setup.ledger import decode_run
from objstore.setup.runner import SetupRunner

__all__ = ["SetupMonitor"]

_POLL_S: Final = 1.0
_PIPE: Final = object()
_NOT_APPLIED: Final = (
    "the configured setup file, or one of its secrets, is not the applied one. "
    "`objstore-node apply FILE --dry-run` shows the differences: apply the file, or update this node's copy"
)
_INVALID: Final = (
    "the configured setup file can no longer be read, or lacks a secret, so the next start would fail. "
    "Run `objstore-node setup check FILE`, and check the variables and files of its secrets"
)
"""The readiness endpoint shows both texts without a signature, so they name no bucket or user."""


class SetupMonitor:
    """Reads the file again whenever it, or a file that it refers to, has changed. It never applies anything."""

    def __init__(self, runner: SetupRunner, setup: Setup, file: Path | None) -> None:
        """Without a `file`, the setup never changes."""
        self._runner, self._file = runner, file
        self._setup: Setup | None = setup
        self._digest = runner.ledger.digest(setup)
        self._stamps: dict[Path, object] = {}
        self._remembered = self._notice = ""
        self._run_revision, self._applied = 0, ""
        self._run_changed = asyncio.Event()
        self._view = ControlView(
            runner.store.control,
            SETUP_KEY,
            jitter=random.SystemRandom(),
            on_change=lambda _: self._run_changed.set(),
        )

    async def start(self, process: Process) -> None:
        await process.start(self._view.follow)
        await self._view.loaded.wait()
        await self._compare()
        process.readiness.add_notice("setup", lambda: self._notice)
        await process.start(self._follow)

    async def _follow(self) -> None:
        while True:
            self._run_changed.clear()
            if self._file is not None:
                await asyncio.to_thread(self._reload_if_changed, self._file)
            await self._compare()
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await self._run_changed.wait()

    async def _compare(self) -> None:
        if (item := self._view.get(SETUP_KEY)) and item.revision != self._run_revision:
            self._run_revision, self._applied = item.revision, decode_run(item).digest
        if self._setup is None:
            self._notice = _INVALID
        elif self._digest != self._applied:
            self._notice = _NOT_APPLIED
        else:
            if self._remembered != self._digest:
                await self._runner.remember(self._setup)
                self._remembered = self._digest
            self._notice = ""

    def _has_changed(self, file: Path) -> bool:
        if any(stamp is _PIPE for stamp in self._stamps.values()):
            return False
        stamps = self._stamps.items() or [(file, object())]
        return any(_stamp_of(path) != stamp for path, stamp in stamps)

    def _reload_if_changed(self, file: Path) -> None:
        if not self._has_changed(file):
            return
        stamps: dict[Path, object] = {}

        def before_read(path: Path) -> None:
            stamps[path] = _stamp_of(path)
            if stamps[path] is _PIPE:
                raise _CannotReadTwice

        try:
            setup = load_setup(file, before_read=before_read)
        except SetupError:
            setup = None
        except _CannotReadTwice:
            setup = self._setup
        self._setup, self._digest, self._stamps = setup, self._runner.ledger.digest(setup), stamps


class _CannotReadTwice(Exception):
    """The file or one of its secrets came through a pipe. The content at the start then stays valid."""


def _stamp_of(path: Path) -> object:
    try:
        found = path.stat()
    except OSError:
        return None
    return (found.st_ino, found.st_size, found.st_ctime_ns) if S_ISREG(found.st_mode) else _PIPE
