"""The control store of a cluster node: reads come from a local SQLite mirror of etcd, and writes go to etcd.

Promises
    * What the file holds is found in a few microseconds, without waiting for anybody; with etcd away, and after a restart
      without it, everything that was known still is.
    * An item that the file does not hold is asked of etcd, once: it may have been made on another node a moment ago.
    * A change is decided by etcd. When it is answered, this node knows it, and whoever was refused knows what refused it.
    * The file belongs to one cluster for ever. What an etcd of another one holds, or one that was emptied, never replaces it:
      it may be the last copy.

The file may be behind by milliseconds, or by as long as etcd is away. Nothing whose safety depends on being current may be
decided from it, except by a compare-and-set. Its format is that of `SqliteControlStore`, so that other processes of the
machine read it as they do there.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from itertools import count
from pathlib import Path
from types import TracebackType
from typing import Final, Protocol, Self

import apsw
import structlog

from objstore.cluster.control.copy import ControlCopy
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item, Precondition
from objstore.model.errors import (
    ControlStoreUnfit,
    CorruptRecord,
    HistoryForgotten,
    OtherCluster,
    Unavailable,
)

__all__ = ["ControlSource", "EtcdMirror"]

RETRY_MIN_S: Final = 0.1
RETRY_MAX_S: Final = 5.0
FIRST_ANSWER_S: Final = 6.0
CATCH_UP_S: Final = 15.0
"""How long a change that etcd made may take to come back; longer than a watch takes to leave a server that hangs."""

_CHANGING: Final = 0

_log = structlog.get_logger("objstore.control")


class ControlSource(Protocol):
    """What is followed: `EtcdControlStore`."""

    async def snapshot(self) -> tuple[int, Sequence[Item]]:
        """Return everything and the revision that it shows."""
        ...

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        ...

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """See `EtcdControlStore`."""
        ...

    async def remove(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int:
        """Remove an item and return the revision that this made; 0 where nothing was removed."""
        ...

    def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        """Yield later changes, those that came together in one go; see `ControlStore.watch`."""
        ...


class EtcdMirror:
    """`ControlStore` on a file that follows; an async context manager that owns it. `follow` has to run beside it."""

    def __init__(
        self,
        path: Path,
        source: ControlSource,
        *,
        jitter: random.Random,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        self._source = source
        self._jitter = jitter
        self._on_fatal = on_fatal
        self._copy = ControlCopy(str(path.parent), path)
        self._reader = ControlReader(path)
        self._heard: int | None = None
        """Everything up to this revision is in the file; None as long as that has to be made sure of."""
        self._delay_s = RETRY_MIN_S
        self._is_told = False
        self._changed = asyncio.Event()
        self._states = count(1)
        self._state = _CHANGING
        self._publish: Callable[[int], None] = _ignore
        self.loaded = asyncio.Event()
        """Set when everything was read from etcd for the first time in this process."""
        self.is_following = False
        """Whether etcd could be heard the last time that it was tried."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self._reader.close()
        self._copy.close()

    @property
    def is_blank(self) -> bool:
        """Tell whether the file has never been given anything: a node without a memory has to wait for `loaded`."""
        return self._reader.revision() == 0

    @property
    def cluster(self) -> str:
        """The cluster that the file belongs to; empty before it belongs to one."""
        item = self._reader.get(CLUSTER_KEY)
        return "" if item is None else item.value.decode()

    def publish_to(self, publish: Callable[[int], None]) -> None:
        """Tell a number for the state of the file, now and from now on: another one before anybody sees something new in it.

        It is 0 while something is written, or may have been.
        """
        self._publish = publish
        publish(self._state)

    def _enter(self, state: int) -> None:
        self._state = state
        self._publish(state)

    async def move_to(self, path: Path) -> None:
        """Go on with another file, and take along what is known. `follow` must not run meanwhile.

        Until then everything is answered from the file of before. Where that cannot be read, etcd is asked instead; raises
        `Unavailable` where that is away, too, and `apsw.Error` or `OSError` where the new file cannot be written.
        """
        self._enter(_CHANGING)
        copy = await asyncio.to_thread(ControlCopy, str(path.parent), path)
        try:
            try:
                items: Sequence[Item] = self._reader.list("", after="", limit=0)
                revision = self._reader.revision()
            except (apsw.Error, CorruptRecord):
                revision, items = await self._source.snapshot()
            await copy.take_over({item.key: item for item in items}, revision)
            reader = ControlReader(path)
        except BaseException:
            copy.close()
            raise
        self._reader.close()
        self._copy.close()
        self._copy, self._reader, self._heard = copy, reader, None

    def doubt(self) -> None:
        """Read everything anew with the next `follow`: etcd may be another one by then."""
        self._heard = None

    # --- port

    async def revision(self) -> int:
        """See `ControlStore`: of the last change that this node knows."""
        return self._reader.revision()

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`. Raise `Unavailable` for what is not known here while etcd is away."""
        return self._reader.get(key) or await (await self._etcd()).get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`: what this node knows."""
        return self._reader.list(prefix, after=after, limit=limit)

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """See `ControlStore`, and `EtcdControlStore` for `while_held`."""
        etcd = await self._etcd()
        revision = await etcd.put(
            key, value, expected_revision=expected_revision, while_held=while_held
        )
        if revision is None:
            await self._hear_of(key)
        else:
            await self._until(lambda: self._has(revision))
        return revision

    async def delete(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> bool:
        """See `put`."""
        etcd = await self._etcd()
        revision = await etcd.remove(
            key, expected_revision=expected_revision, while_held=while_held
        )
        if revision:
            await self._until(lambda: self._has(revision))
        else:
            await self._hear_of(key)
        return revision > 0

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """See `ControlStore`; raise `HistoryForgotten` where changes after the revision are gone."""
        revision = after_revision
        while True:
            # Taken before the look: a change between look and wait sets this very event.
            changed = self._changed
            if revision > self._reader.revision():
                raise HistoryForgotten(revision=revision)  # etcd was put back to an earlier state
            for change in self._reader.changes(prefix, after_revision=revision):
                revision = change.revision
                yield change
            if changed is self._changed:
                await changed.wait()

    # --- following

    async def follow(self) -> None:
        """Keep the file up with etcd until cancelled.

        An error of the drive and an etcd of another cluster end it, and are told to `on_fatal`.
        """
        while True:
            try:
                if self._heard is None:
                    await self._take_over()
                await self._keep_up(self._heard or 0)
            except HistoryForgotten:
                self._heard = None
            except Unavailable as error:
                if self._has_failed(error):
                    return
                self._tell_away(error)
            delay_s, self._delay_s = self._delay_s, min(2 * self._delay_s, RETRY_MAX_S)
            await asyncio.sleep(delay_s * self._jitter.uniform(0.5, 1.0))

    async def _take_over(self) -> None:
        """Make the file what etcd holds: at each start of the process, and when etcd does not know any more what changed."""
        revision, items = await self._source.snapshot()
        found = {item.key: item for item in items}
        own, other = self.cluster, found.get(CLUSTER_KEY)
        if own and other is None:
            raise ControlStoreUnfit("this etcd has lost the cluster that this node knows", own=own)
        if own and other is not None and other.value.decode() != own:
            raise OtherCluster(
                "this node belongs to another cluster than its etcd",
                own=own,
                found=other.value.decode(),
            )
        self._enter(_CHANGING)
        await self._copy.take_over(found, revision)
        self._advance(revision)
        self.loaded.set()

    async def _keep_up(self, revision: int) -> None:
        async with aclosing(self._source.watch_batches("", after_revision=revision)) as batches:
            async for changes in batches:
                self._enter(_CHANGING)
                await self._copy.append(*changes)
                self._advance(changes[-1].revision)

    def _advance(self, revision: int) -> None:
        self._heard = revision
        self._enter(next(self._states))
        self._delay_s = RETRY_MIN_S
        self._is_told = False
        self.is_following = True
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def _has_failed(self, error: Unavailable) -> bool:
        """Tell whether this is the end; a file without room is given everything when there is some."""
        if isinstance(error, OtherCluster):
            self._on_fatal(error)
            return True
        if self._copy.failure is None:
            return False
        self._heard = None
        if self._copy.is_full:
            return False
        self._on_fatal(error)
        return True

    def _tell_away(self, error: Unavailable) -> None:
        if not self._is_told:
            _log.warning("control_store_away", cause=str(error))
        self._is_told = True
        self.is_following = False

    # --- knowing what etcd decided

    async def _etcd(self) -> ControlSource:
        """Return who decides, once it is known that it holds this node's cluster; raise `Unavailable`."""
        if not self.loaded.is_set():
            try:
                await asyncio.wait_for(self.loaded.wait(), FIRST_ANSWER_S)
            except TimeoutError as error:
                raise Unavailable("etcd has not answered since this node started") from error
        return self._source

    def _has(self, revision: int) -> bool:
        return self._heard is not None and self._heard >= revision

    async def _hear_of(self, key: str) -> None:
        """Wait until this node knows of an item what etcd says now: whoever was refused looks here before he tries again."""
        item, known = await self._source.get(key), self._reader.get(key)
        if item is not None:
            await self._until(lambda: self._has(item.revision))
        elif known is not None:
            await self._until(lambda: self._reader.get(key) != known)

    async def _until(self, is_known: Callable[[], bool]) -> None:
        try:
            async with asyncio.timeout(CATCH_UP_S):
                while True:
                    changed = self._changed
                    if is_known():
                        return
                    await changed.wait()
        except TimeoutError as error:
            raise Unavailable("etcd has decided, and this node does not hear of it") from error


def _ignore(_state: int) -> None:
    """Stand in for somebody to tell."""
