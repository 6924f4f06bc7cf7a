"""The monitor of a node's setup file, which warns in the status while that file is not the one that the store has applied."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from stat import S_ISREG
from typing import Final, NamedTuple

from objstore.cluster.control.keys import SETUP_KEY
from objstore.cluster.control.view import ControlView
from objstore.server.request_path import Process
from objstore.setup.file import Setup, SetupError, load_setup
from objstore.setup.ledger import decode_run
from objstore.setup.runner import SetupRunner

__all__ = ["SetupMonitor"]

_POLL_INTERVAL_S: Final = 1.0
"""How often the monitor checks the files for an edit. A check of unchanged files costs one `stat` for each."""
_NOT_APPLIED: Final = (
    "the configured setup file, or one of its secrets, is not the applied one. "
    "`objstore-node apply FILE --dry-run` shows the differences: apply the file, or update this node's copy"
)
_INVALID: Final = (
    "the configured setup file can no longer be read, or lacks a secret, so the next start would fail. "
    "Run `objstore-node setup check FILE`, and check the variables and files of its secrets"
)
"""The readiness endpoint shows both texts without a signature, so they name no bucket or user."""


class _FileVersion(NamedTuple):
    """The attributes of a regular file that change when it is edited or replaced."""

    inode: int
    size_bytes: int
    changed_at_ns: int


class _NoVersion(Enum):
    """Why a path has no `_FileVersion`."""

    MISSING = auto()
    PIPE = auto()
    """It is a pipe, or anything else but a regular file. Its content cannot be read a second time."""


class _CannotReadTwice(Exception):
    """The file or one of its secrets came through a pipe. The content at the start then stays valid."""


class SetupMonitor:
    """Compares a node's setup file with the applied one, whenever either has changed. It never applies anything."""

    def __init__(self, runner: SetupRunner, setup: Setup, file: Path | None) -> None:
        """Create a monitor for the `setup` that the start has read from `file`. Without a `file`, the setup never changes."""
        self._runner = runner
        self._file = file
        self._warning = ""
        """The text for the status. It is empty while the node's file is the applied one."""

        self._setup: Setup | None = setup
        """The node's setup as it was last read. It is None while the file is invalid or lacks a secret."""
        self._node_digest = runner.ledger.digest(setup)
        self._file_versions: dict[Path, _FileVersion | _NoVersion] = {}
        """The version of each file from which the monitor last read the setup. It is empty until the monitor's first read."""
        self._recorded_digest = ""
        """The digest of the setup that the monitor has last recorded in the ledger as this node's file."""

        self._applied_digest = ""
        self._last_run_revision = 0
        """The revision of the control-store item from which `_applied_digest` was taken."""
        self._last_run_changed = asyncio.Event()
        self._last_run_view = ControlView(
            runner.store.control,
            SETUP_KEY,
            jitter=random.SystemRandom(),
            on_change=lambda _: self._last_run_changed.set(),
        )

    async def start(self, process: Process) -> None:
        """Make the first comparison, add the warning to the node's status, and keep it up to date in the background."""
        await process.start(self._last_run_view.follow)
        await self._last_run_view.loaded.wait()
        await self._update_warning()
        process.readiness.add_notice("setup", lambda: self._warning)
        await process.start(self._watch)

    async def _watch(self) -> None:
        """Update the warning at each poll of the files, and at once when a run changes the ledger. Runs until cancelled."""
        while True:
            self._last_run_changed.clear()
            if self._file is not None:
                await asyncio.to_thread(self._reload_if_changed, self._file)
            await self._update_warning()
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_INTERVAL_S):
                    await self._last_run_changed.wait()

    async def _update_warning(self) -> None:
        """Set the warning if the node's setup is invalid or is not the applied one, and clear it otherwise."""
        item = self._last_run_view.get(SETUP_KEY)
        if item is not None and item.revision != self._last_run_revision:
            self._applied_digest = decode_run(item).digest
            self._last_run_revision = item.revision

        if self._setup is None:
            self._warning = _INVALID
        elif self._node_digest != self._applied_digest:
            self._warning = _NOT_APPLIED
        else:
            # A command or another node may have applied this node's edited file. The start rules must know that the node has
            # had it, or they would take it for a new edit later, and a revert to the earlier file for no edit.
            if self._recorded_digest != self._node_digest:
                await self._runner.save_node_file(self._setup)
                self._recorded_digest = self._node_digest
            self._warning = ""

    def _needs_reload(self) -> bool:
        """Return whether the setup file or a file that it refers to has changed since the last read, and can be read again."""
        if not self._file_versions:
            return True  # The monitor has not read the files yet.
        if _NoVersion.PIPE in self._file_versions.values():
            return False
        return any(_version_of(path) != version for path, version in self._file_versions.items())

    def _reload_if_changed(self, file: Path) -> None:
        """Read the setup again if one of its files has changed. This blocks, so it runs in a thread."""
        if not self._needs_reload():
            return
        versions: dict[Path, _FileVersion | _NoVersion] = {}

        def record_version(path: Path) -> None:
            """Record a file's version before it is read, so that an edit during the read causes another reload."""
            versions[path] = _version_of(path)
            if versions[path] is _NoVersion.PIPE:
                raise _CannotReadTwice

        try:
            setup = load_setup(file, before_read=record_version)
        except SetupError:
            setup = None
        except _CannotReadTwice:
            setup = self._setup
        self._node_digest = self._runner.ledger.digest(setup)
        self._setup = setup
        self._file_versions = versions


def _version_of(path: Path) -> _FileVersion | _NoVersion:
    """Return the present version of a regular file, or the reason why the path has none."""
    try:
        status = path.stat()
    except OSError:
        return _NoVersion.MISSING
    if not S_ISREG(status.st_mode):
        return _NoVersion.PIPE
    return _FileVersion(
        inode=status.st_ino, size_bytes=status.st_size, changed_at_ns=status.st_ctime_ns
    )
