"""One replica of a replicated control store, or the file of an etcd mirror: a SQLite file and its writer thread.

A replica is passive: the caller assigns the revisions. After it misses a change, it is out of service until it is overwritten
with a complete copy of the store. If its drive ran out of space, the file stays open, because reopening it would need space.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.cluster.control.keys import MEMBERS_KEY, TERM_KEY
from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.reader import DUMP_KEY
from objstore.cluster.control.store import Change, Item
from objstore.cluster.control.writer import PRUNE_EVERY, ControlWriter, is_large, prune_point
from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.operating_system.hung_directories import await_server, hangs
from objstore.operating_system.machine import ThreadPool
from objstore.sqlite.ballast import SUFFIX

__all__ = ["HISTORY_COUNT", "MEMBERS_KEY", "TERM_KEY", "ControlReplica", "ControlState"]

HISTORY_COUNT: Final = 10_000
PENDING_MAX: Final = 1_000
"""The maximum number of unfinished writes on one control store replica. A further write marks the replica as failed."""


class ControlState(msgspec.Struct):
    """The contents of a control store, in memory."""

    items: dict[str, Item]
    changes: list[Change]
    """The most recent changes, oldest first."""

    @property
    def revision(self) -> int:
        return self.changes[-1].revision if self.changes else 0

    @property
    def rank(self) -> tuple[int, int]:
        """The pair (term, revision). The replica with the highest rank is the most up to date."""
        term = self.items.get(TERM_KEY)
        return (0 if term is None else int(term.value), self.revision)

    @property
    def members(self) -> tuple[str, ...]:
        """The names of the voting replicas of the control store. Empty if the control store was never replicated."""
        item = self.items.get(MEMBERS_KEY)
        return () if item is None else msgspec.json.decode(item.value, type=tuple[str, ...])

    def apply(self, change: Change) -> None:
        if change.value is None:
            self.items.pop(change.key, None)
        else:
            self.items[change.key] = Item(change.key, change.value, change.revision)
        self.changes.append(change)
        if len(self.changes) > HISTORY_COUNT + PRUNE_EVERY:
            del self.changes[:PRUNE_EVERY]
        if is_large(change.value):
            last = prune_point((c.revision, len(c.value or b"")) for c in reversed(self.changes))
            self.changes = [c for c in self.changes if c.revision > last]


class ControlReplica:
    """One replica of the control store. A write returns once it is durable; a failed one raises `DriveUnavailable`."""

    def __init__(self, name: str, path: Path) -> None:
        self.name = name
        self._path = path
        self.failure: Exception | None = None
        self._pending = 0
        self._writer = ControlWriter(path, history_count=HISTORY_COUNT)
        self._thread = ThreadPool(max_workers=1, thread_name_prefix="control-copy")

    @property
    def is_full(self) -> bool:
        """Whether the replica is out of service only because its drive is full. Its file is intact."""
        return isinstance(self.failure, apsw.FullError)

    @property
    def is_idle(self) -> bool:
        """Whether the file has every write that was queued."""
        return self.failure is None and not self._pending

    def load(self) -> ControlState:
        """Read all items and the change history from the replica's file. Raises `CorruptRecord`."""
        return ControlState(self._writer.items(), self._writer.history())

    def append(self, *changes: Change) -> asyncio.Future[None]:
        """Queue changes as one transaction. After a failed write, appends fail until the whole replica has been overwritten."""
        if self._pending >= PENDING_MAX and self.failure is None:
            self.failure = DriveUnavailable(
                "a control store replica is not responding", drive=self.name
            )
        return self._run(lambda: self._writer.append(changes))

    def flush(self) -> asyncio.Future[None]:
        """Complete when all queued writes are durable."""
        return self._run(lambda: None)

    async def replace(self, items: Mapping[str, Item], changes: Sequence[Change]) -> None:
        """Overwrite the replica's key-value items and its change history with the given ones.

        This also returns a failed replica to service.
        """
        items, changes = dict(items), list(changes)
        self.failure = None
        await self._run(lambda: self._writer.replace(items, changes))

    def load_dump(self, items: Mapping[str, Item], revision: int) -> asyncio.Future[None]:
        """Overwrite the replica with `items` and drop its change history. Do nothing if it already holds exactly those items.

        Content of another etcd, or of a later revision, may have changes that `items` lack. It is first copied to `overruled/`.
        """

        def install() -> None:
            with suppress(CorruptRecord):
                old = ControlDump(self._writer.revision(), self._writer.items())
                if 0 < old.revision <= revision and old.items == items:
                    return
                is_other = old.recoveries != ControlDump(revision, items).recoveries
                if old.has_history and (is_other or old.revision > revision):
                    self._set_aside(old)
            self._writer.replace(items, [Change(DUMP_KEY, None, revision)])

        self.failure = None
        return self._run(install)

    def _set_aside(self, old: ControlDump) -> None:
        path = self._path.with_name("overruled") / f"control-{old.recoveries}-{old.revision}.sqlite"
        path.parent.mkdir(0o700, exist_ok=True)
        copy = ControlWriter(path, history_count=1)
        try:
            copy.transact(lambda: copy.replace(old.items, [Change(DUMP_KEY, None, old.revision)]))
        finally:
            copy.close(checkpoint=True)
            Path(f"{path}{SUFFIX}").unlink(missing_ok=True)

    def close(self) -> None:
        """Close the file. If a write is pending, return at once because it may hang; the writer thread closes the file later."""
        if self.is_idle and not hangs(self._path):
            self._writer.close(checkpoint=True)
        else:
            self._thread.submit(self._close_later)
        self._thread.shutdown(wait=False)

    def _close_later(self) -> None:
        await_server(self._path.parent)
        self._writer.close(checkpoint=False)

    def _run(self, write: Callable[[], None]) -> asyncio.Future[None]:
        """Queue a write. The caller need not wait for it: a failure also sets `failure`."""
        self._pending += 1
        loop = asyncio.get_running_loop()
        # The caller gets a future of its own. It cannot cancel the write, and `_pending` is up to date when it resumes.
        outcome: asyncio.Future[None] = loop.create_future()
        outcome.add_done_callback(_retrieve)
        future = loop.run_in_executor(self._thread, self._transact, write)
        future.add_done_callback(partial(self._on_done, outcome))
        return outcome

    def _on_done(self, outcome: asyncio.Future[None], future: asyncio.Future[None]) -> None:
        self._pending -= 1
        _retrieve(future)
        if future.cancelled() or outcome.cancelled():
            outcome.cancel()
        elif (error := future.exception()) is not None:
            outcome.set_exception(error)
        else:
            outcome.set_result(None)

    def _transact(self, write: Callable[[], None]) -> None:
        if self.failure is not None:
            raise DriveUnavailable("a control store replica is out of service", drive=self.name)
        try:
            self._writer.transact(write)
        except Exception as error:
            self.failure = error
            raise DriveUnavailable(
                "a control store replica failed", drive=self.name, reason=str(error)
            ) from error


def _retrieve(future: asyncio.Future[None]) -> None:
    if not future.cancelled():
        future.exception()
