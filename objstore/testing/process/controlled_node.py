"""A controllable node for tests, which can be closed, changed and reopened while its port stays open.

It wraps the same node that `objstore-node` opens, and the product code knows nothing of it. Content is replaced while the node is
closed, so no cache can keep old content, unless `rollback` can undo the changes in the open node. Requests wait meanwhile.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.observability.metrics import Metrics
from objstore.observability.readiness import Readiness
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

Change = Callable[[], None]
"""A change to the data directories, made while the node is closed."""
RESTORES = "restores"
"""The directory of `archives.Restores`, in the scratch directory and in each saved state."""
_IDLE_TIMEOUT_S = 10.0
"""How long requests in flight may delay the closing of the node."""


class ControlledNode:
    """A `ServedNode` (`objstore.server.serve`) that delegates to the node that is currently open."""

    def __init__(self, settings: Settings, clock: ControlledClock, scratch: Path) -> None:
        """`scratch` holds the saved states, the restores of archived objects, and the setup that the kit has stored."""
        self._settings = settings
        self.clock = clock
        self._saved_states = scratch / "snapshots"
        self._restores_directory = scratch / RESTORES
        self._setup = None
        if (scratch / SETUP_NAME).exists():
            from objstore.testing.process.setup_file import for_tests, read_described  # noqa: PLC0415 - optional, and slow to import

            setup = read_described(scratch / SETUP_NAME)
            self._settings, self._setup = for_tests(settings, setup)
        self._node_future: asyncio.Future[Node] = asyncio.get_running_loop().create_future()
        """Done while the node is open and takes requests. It is replaced by a pending future to make requests wait."""
        self._next_change: asyncio.Future[Change | None] | None = None
        """`keep_open` waits for this, and then closes the node. The result is a change to make, or None to stay closed."""
        self._control_lock = asyncio.Lock()
        """Lets only one reset, save, restore or advance use the node at a time."""
        self._rollback = FastRollback(clock, may_have_snapshots=self._saved_states.exists())
        # Directories that outlive the server must not be left with bucket snapshots.
        self._is_temporary = all(path.is_relative_to(scratch) for path in settings.storage.dirs)
        self.app = ControlledApp(self.opened, clock, settings.listen, self._rollback)

    async def opened(self) -> Node:
        """Wait until the node is open and return it. Raises the error of a failed start."""
        return await asyncio.shield(self._node_future)

    @property
    def _current_node(self) -> Node:
        """The open node. Raises `InvalidStateError` while requests are held or the node is being reopened."""
        return self._node_future.result()

    @property
    def readiness(self) -> Readiness:
        return self._current_node.readiness

    @property
    def root_keys(self) -> RootKeys:
        return self._current_node.root_keys

    @property
    def notices(self) -> tuple[str, ...]:
        """The lines of the startup banner: one about the test server, followed by those of the node."""
        notice = "Test server   exits with its parent process"
        if is_unsynced():
            notice += "; fsync is disabled, so a machine crash can lose all data"
        return (f"{notice}.", *self._current_node.notices)

    @property
    def metrics(self) -> Metrics:
        return self._current_node.metrics

    @property
    def console(self) -> ControlledConsole:
        """The web console. Using it ends the fast rollback, which does not see the console's requests."""
        return ControlledConsole(self._discard_fast_rollback)

    async def _discard_fast_rollback(self) -> Node:
        """Wait until the node is open, turn the fast rollback off, and return the node.

        The fast rollback undoes a test's writes from bucket snapshots. Without it, the next restore replaces the directories.
        """
        node = await self.opened()
        await self._rollback.discard(node)
        return node

    @property
    def workers(self) -> WorkerGroup | None:
        return self._current_node.workers

    async def keep_open(self, readiness: Readiness) -> None:
        """Open the node. For each requested change, close it, make the change, and open it again. Runs until `close`.

        One task does all of this, because the node's task groups must be entered and left in the same task. An error while the
        node is not open is passed to the callers of `opened`. Any other error is raised.
        """
        while True:
            try:
                async with open_node(
                    self._settings, readiness, clock=self.clock, setup=self._setup
                ) as node:
                    self._next_change = asyncio.get_running_loop().create_future()
                    self._node_future.set_result(node)
                    change = await self._next_change
                if change is None:
                    return
                await asyncio.to_thread(change)
            except Exception as error:
                if self._node_future.done():
                    raise
                self._node_future.set_exception(error)
                return
            readiness = Readiness()  # Each opening of the node registers its own readiness checks.

    def close(self) -> None:
        """Make `keep_open` close the node and return. This does not wait for it, and has no effect during a reopening."""
        if self._next_change is not None and not self._next_change.done():
            self._next_change.set_result(None)

    async def _reopen(self, change: Change) -> None:
        """Let requests in flight finish, close the node, make a change, and open it again."""
        async with self._control_lock:
            await self._hold_requests()
            self._rollback.forget()
            if self._next_change is not None:
                self._next_change.set_result(change)
            await self.opened()

    async def _hold_requests(self) -> Node:
        """Make new requests wait, give those in flight some time to finish, and return the node, which is still open.

        The requests continue when `_node_future` gets its result. Raises `ValueError` if the server has worker processes.
        """
        if self.workers is not None:
            raise ValueError("test controls are not available with --workers")
        node = self._current_node
        self._node_future = asyncio.get_running_loop().create_future()
        with suppress(TimeoutError):
            async with asyncio.timeout(_IDLE_TIMEOUT_S):
                await self.app.wait_until_idle()
        return node

    @asynccontextmanager
    async def _requests_held(self) -> AsyncIterator[Node]:
        """Yield the open node once the requests in flight have had time to finish. New requests wait until the block ends."""
        async with self._control_lock:
            node = await self._hold_requests()
            try:
                yield node
            finally:
                self._node_future.set_result(node)

    async def reset(self) -> None:
        """Remove everything except the buckets and the setup that the server was started with."""
        await self._reopen(self._empty_directories)
        self.app.has_identities = False

    async def has_identities(self) -> bool:
        """Return whether a client may have created users, roles or policies, which only `reset` removes."""
        return self.app.has_identities

    async def setup_notice(self) -> str:
        """Return the server's remarks about the setup file, such as what it had to adapt, or an empty string if it has none."""
        node = await self.opened()
        for line in node.notices:
            if line.startswith("Setup file"):
                # The first sentence of this banner line only counts the changes.
                _summary, _, remarks = line.partition(". ")
                return remarks
        return ""

    async def save(self) -> int:
        """Save the content of the node, and return the number of the saved state."""
        # Count the directories, because some saved states may be from before a restart.
        earlier_states = list(self._saved_states.glob("*"))
        number = len(earlier_states) + 1
        saved = self._saved_states / str(number)
        await self._discard_fast_rollback()
        await self._reopen(lambda: self._copy_to_saved_state(saved))
        await self._prepare_rollback(number)
        return number

    async def restore(self, number: object) -> None:
        """Restore a saved state: by the fast rollback if possible, and otherwise by replacing the data directories.

        Raises `ValueError` if no saved state has this number.
        """
        saved = self._saved_states / str(number)
        if not isinstance(number, int) or not saved.exists():
            raise ValueError(f"there is no snapshot {number}")
        async with self._requests_held() as node:
            is_rolled_back = await self._rollback.roll_back(node, number)
        if is_rolled_back:
            return
        await self._reopen(lambda: self._copy_from_saved_state(saved))
        self.app.has_identities = True  # the saved state may have some
        await self._prepare_rollback(number)

    async def _prepare_rollback(self, number: int) -> None:
        """Enable the fast rollback to the saved state `number`, whose content the node has, if this server can use it."""
        if not self._is_temporary:
            return
        if self._restores_directory.exists():
            return  # The fast path writes objects again, and an archived object would lose its restore.
        async with self._requests_held() as node:
            await self._rollback.prepare(node, number)

    async def advance(self, *, total_ms: int) -> None:
        """Advance the clock until it is `total_ms` ahead, and run the lifecycle actions. Raises `ValueError` if one failed."""
        async with self._control_lock:
            # The fast rollback, which undoes only the writes of requests, cannot undo lifecycle actions.
            node = await self._discard_fast_rollback()
            day_s = self._settings.s3.lifecycle_day_s
            await advance_in_steps(node, self.clock, total_ms, day_s=day_s)

    def _empty_directories(self) -> None:
        """Delete the store's files from all data directories, and the restores of archived objects. The node must be closed."""
        shutil.rmtree(self._restores_directory, ignore_errors=True)
        for directory in self._settings.storage.dirs:
            _remove_files(directory, is_shared=self._settings.storage.bucket_directories)

    def _copy_to_saved_state(self, saved: Path) -> None:
        """Copy each data directory into a numbered folder of `saved`, and the restores beside them. The node must be closed."""
        for number, directory in enumerate(self._settings.storage.dirs):
            _copy_files(directory, saved / str(number))
        if self._restores_directory.exists():
            shutil.copytree(self._restores_directory, saved / RESTORES)

    def _copy_from_saved_state(self, saved: Path) -> None:
        """Replace the data directories' files and the restores with the copies in `saved`. The node must be closed."""
        self._empty_directories()
        for number, directory in enumerate(self._settings.storage.dirs):
            _copy_files(saved / str(number), directory)
        if (saved / RESTORES).exists():
            shutil.copytree(saved / RESTORES, self._restores_directory)


def _walk_drive(folder: Path, *, is_shared: bool = True) -> Iterator[tuple[str, list[str]]]:
    """Yield the path of each folder of a data directory, with the names of its files.

    With `is_shared`, the top level may have entries of other programs, and those are skipped.
    """
    for parent, subfolders, names in os.walk(folder):
        if is_shared and parent == str(folder):
            # `os.walk` enters only the subfolders that remain in this list.
            subfolders[:] = [name for name in subfolders if is_own_name(name)]
            yield parent, [name for name in names if is_own_name(name)]
        else:
            yield parent, names


def _remove_files(folder: Path, *, is_shared: bool) -> None:
    """Remove all files below a folder. Keep the subfolders, because a drive has hundreds and creating them is slow."""
    for parent, names in _walk_drive(folder, is_shared=is_shared):
        for name in names:
            machine.unlink(f"{parent}/{name}")


def _copy_files(source: Path, target: Path) -> None:
    """Copy the files below a folder. Shards are immutable, so they are hard-linked where possible."""
    for parent, names in _walk_drive(source):
        if not names:
            continue
        folder = target / Path(parent).relative_to(source)
        folder.mkdir(parents=True, exist_ok=True)
        holds_shards = f"{os.sep}shards{os.sep}" in parent
        for name in names:
            if name.endswith("-room"):
                continue  # This is a ballast file, which the node creates again.
            _copy_file(f"{parent}/{name}", folder / name, may_link=holds_shards)


def _copy_file(source: str, target: Path, *, may_link: bool) -> None:
    """Copy a file with its permissions. With `may_link`, create a hard link instead if the filesystem allows that."""
    if may_link:
        with suppress(OSError):
            target.hardlink_to(source)
            return
    shutil.copyfile(source, target)
    shutil.copymode(source, target)


@asynccontextmanager
async def open_controlled_node(
    settings: Settings, readiness: Readiness, *, clock: ControlledClock, scratch: Path
) -> AsyncIterator[ControlledNode]:
    """Keep a controlled node open during the block. Raises the errors of `open_node`."""
    node = ControlledNode(settings, clock, scratch)
    closed = asyncio.Event()

    async def keep_open() -> None:
        """Run the node, and signal when it has closed, so that the task is not cancelled during its shutdown."""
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
