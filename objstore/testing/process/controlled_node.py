"""A controllable node for tests, which can be closed, changed and reopened while its port stays open.

It wraps the same node that `objstore-node` opens, and the product code knows nothing of it. Content is replaced while the node is
closed, so no cache can keep old content, unless `rollback` can undo the changes in the open node. Requests wait meanwhile.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.observability.health import Readiness
from objstore.observability.metrics import Metrics
from objstore.operating_system import machine
from objstore.runtime.tasks import background
from objstore.server.node import Node, open_node
from objstore.storage.layout import is_own_name
from objstore.testing.endpoint import SETUP_NAME
from objstore.testing.process.controlled_app import ControlledApp, ControlledConsole
from objstore.testing.process.controlled_clock import ControlledClock
from objstore.testing.process.due_actions import advance_in_steps
from objstore.testing.process.rollback import FastRollback
from objstore.testing.process.unsynced import is_unsynced

if TYPE_CHECKING:
    from objstore.server.workers.group import WorkerGroup

__all__ = ["RESTORES", "ControlledNode", "open_controlled_node"]

T = TypeVar("T")
Change = Callable[[], None]
"""A change to the data directories, made while the node is closed."""
RESTORES = "restores"
"""The directory of `archives.Restores`, in the scratch directory and in each saved state."""
_IDLE_S = 10.0
"""How long requests in flight may delay the closing of the node."""


class ControlledNode:
    """A `ServedNode` (`objstore.server.serve`) that delegates to the node that is currently open."""

    def __init__(self, settings: Settings, clock: ControlledClock, scratch: Path) -> None:
        self._settings = settings
        self.clock = clock
        self._saved = scratch / "snapshots"
        self._restores = scratch / RESTORES
        self._setup = None
        if (scratch / SETUP_NAME).exists():
            from objstore.testing.process.setup_file import for_tests, read_described  # noqa: PLC0415 - optional, and slow to import

            self._settings, self._setup = for_tests(settings, read_described(scratch / SETUP_NAME))
        self._node: asyncio.Future[Node] = asyncio.get_running_loop().create_future()
        self._change: asyncio.Future[Change | None] | None = None
        self._changing = asyncio.Lock()
        self._rollback = FastRollback(clock, may_have_snapshots=self._saved.exists())
        # Directories that outlive the server must not be left with bucket snapshots.
        self._is_temporary = all(path.is_relative_to(scratch) for path in settings.storage.dirs)
        self.app = ControlledApp(self.opened, clock, settings.listen, self._rollback)

    async def opened(self) -> Node:
        """Wait until the node is open and return it. Raises the error of a failed start."""
        return await asyncio.shield(self._node)

    @property
    def _open(self) -> Node:
        return self._node.result()

    @property
    def readiness(self) -> Readiness:
        return self._open.readiness

    @property
    def root_keys(self) -> RootKeys:
        return self._open.root_keys

    @property
    def notices(self) -> tuple[str, ...]:
        notice = "Test server   exits with its parent process"
        if is_unsynced():
            notice += "; fsync is disabled, so a machine crash can lose all data"
        return (f"{notice}.", *self._open.notices)

    @property
    def metrics(self) -> Metrics:
        return self._open.metrics

    @property
    def console(self) -> ControlledConsole:
        return ControlledConsole(self._without_rollback)

    async def _without_rollback(self) -> Node:
        node = await self.opened()
        await self._rollback.discard(node)
        return node

    @property
    def workers(self) -> WorkerGroup | None:
        return self._open.workers

    async def keep_open(self, readiness: Readiness) -> None:
        """Open the node, and reopen it after each change until `close`. Its task groups need all of this in one task."""
        while True:
            try:
                async with open_node(
                    self._settings, readiness, clock=self.clock, setup=self._setup
                ) as node:
                    self._change = asyncio.get_running_loop().create_future()
                    self._node.set_result(node)
                    change = await self._change
                if change is None:
                    return
                await asyncio.to_thread(change)
            except Exception as error:
                if self._node.done():
                    raise
                self._node.set_exception(error)
                return
            readiness = Readiness()

    def close(self) -> None:
        if self._change is not None and not self._change.done():
            self._change.set_result(None)

    async def _reopen(self, change: Change) -> None:
        """Let requests in flight finish, close the node, make a change, and open it again."""
        async with self._changing:
            await self._hold_requests()
            self._rollback.forget()
            if self._change is not None:
                self._change.set_result(change)
            await self.opened()

    async def _hold_requests(self) -> Node:
        """Make new requests wait for `_node`, and let those in flight finish."""
        if self.workers is not None:
            raise ValueError("test controls are not available with --workers")
        node, self._node = self._open, asyncio.get_running_loop().create_future()
        with suppress(TimeoutError):
            async with asyncio.timeout(_IDLE_S):
                await self.app.wait_until_idle()
        return node

    async def _while_idle(self, work: Callable[[Node, int], Awaitable[T]], number: int) -> T:
        async with self._changing:
            node = await self._hold_requests()
            try:
                return await work(node, number)
            finally:
                self._node.set_result(node)

    async def reset(self) -> None:
        """Remove everything except the buckets and the setup that the server was started with."""
        await self._reopen(self._empty)
        self.app.has_identities = False

    async def has_identities(self) -> bool:
        return self.app.has_identities

    async def setup_notice(self) -> str:
        """Return the banner's line about the setup file, if the server has had anything to say about it."""
        lines = (one for one in (await self.opened()).notices if one.startswith("Setup file"))
        return next(lines, "").partition(". ")[2]

    async def save(self) -> int:
        """Save the content of the node, and return the number of the saved state."""
        number = 1 + len(list(self._saved.glob("*")))  # some may be from before a restart
        await self._without_rollback()
        await self._reopen(lambda: self._copy_out(self._saved / str(number)))
        await self._prepare_rollback(number)
        return number

    async def restore(self, number: object) -> None:
        """Restore a saved state. Raises `ValueError` if it does not exist."""
        saved = self._saved / str(number)
        if not isinstance(number, int) or not saved.exists():
            raise ValueError(f"there is no snapshot {number}")
        if await self._while_idle(self._rollback.roll_back, number):
            return
        await self._reopen(lambda: self._copy_in(saved))
        self.app.has_identities = True  # the saved state may have some
        await self._prepare_rollback(number)

    async def _prepare_rollback(self, number: int) -> None:
        # The fast path writes objects again, and a new write has no restore.
        if self._is_temporary and not self._restores.exists():
            await self._while_idle(self._rollback.prepare, number)

    async def advance(self, *, total_ms: int) -> None:
        """Advance the clock, and return when no lifecycle action is due. Raises `ValueError` if one failed."""
        async with self._changing:
            day_s = self._settings.s3.lifecycle_day_s
            await advance_in_steps(
                await self._without_rollback(), self.clock, total_ms, day_s=day_s
            )

    def _empty(self) -> None:
        shutil.rmtree(self._restores, ignore_errors=True)
        for directory in self._settings.storage.dirs:
            _remove_files(directory, is_shared=self._settings.storage.bucket_directories)

    def _copy_out(self, saved: Path) -> None:
        for number, directory in enumerate(self._settings.storage.dirs):
            _copy_files(directory, saved / str(number))
        if self._restores.exists():
            shutil.copytree(self._restores, saved / RESTORES)

    def _copy_in(self, saved: Path) -> None:
        self._empty()
        for number, directory in enumerate(self._settings.storage.dirs):
            _copy_files(saved / str(number), directory)
        if (saved / RESTORES).exists():
            shutil.copytree(saved / RESTORES, self._restores)


def _own_files(folder: Path, *, is_shared: bool = True) -> Iterator[tuple[str, list[str]]]:
    """Yield each folder of a drive with the names of its files, without the entries of other programs."""
    for parent, folders, names in os.walk(folder):
        if is_shared and parent == str(folder):
            folders[:], names[:] = filter(is_own_name, folders), filter(is_own_name, names)
        yield parent, names


def _remove_files(folder: Path, *, is_shared: bool) -> None:
    """Remove all files below a folder. Keep the subfolders, because a drive has hundreds and creating them is slow."""
    for parent, names in _own_files(folder, is_shared=is_shared):
        for name in names:
            machine.unlink(f"{parent}/{name}")


def _copy_files(source: Path, target: Path) -> None:
    """Copy the files below a folder. Shards are immutable, so they are hard-linked where possible."""
    for parent, names in _own_files(source):
        if not names:
            continue
        folder = target / Path(parent).relative_to(source)
        folder.mkdir(parents=True, exist_ok=True)
        for name in names:
            if name.endswith("-room"):
                continue  # a ballast file, which the node creates again
            if f"{os.sep}shards{os.sep}" in parent:
                with suppress(OSError):
                    (folder / name).hardlink_to(f"{parent}/{name}")
                    continue
            shutil.copyfile(f"{parent}/{name}", folder / name)
            shutil.copymode(f"{parent}/{name}", folder / name)


@asynccontextmanager
async def open_controlled_node(
    settings: Settings, readiness: Readiness, *, clock: ControlledClock, scratch: Path
) -> AsyncIterator[ControlledNode]:
    """Keep a controlled node open during the block. Raises the errors of `open_node`."""
    node = ControlledNode(settings, clock, scratch)
    closed = asyncio.Event()

    async def keep_open() -> None:
        try:
            await node.keep_open(readiness)
        finally:
            closed.set()

    async with background(keep_open):
        await node.opened()
        try:
            yield node
        finally:
            node.close()
            await closed.wait()
