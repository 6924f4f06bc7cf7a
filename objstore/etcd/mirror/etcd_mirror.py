"""The control store of a cluster node: reads come from a local SQLite mirror of etcd, and writes go to etcd.

Guarantees
    * A read of a mirrored item comes from memory and never waits, also while etcd is down and after a restart.
    * An item that the mirror lacks is looked up in etcd, because another node may have just created it.
    * etcd decides every write. A write returns after it reaches the mirror. A failed compare-and-set returns after the
      mirror has the item's current version, unless a peer relayed the request.
    * The mirror is replaced only by a state that contains all of its changes (`lineage`). Every new connection to etcd
      checks this, so an etcd that is empty, rolled back, or of another cluster is neither followed nor written to.

The mirror can lag. Safety must not depend on its being current, except through a compare-and-set. `PeerSync` bounds the lag, and
`ServingLeases` keeps a lagging node from serving. The file has the format of `SqliteControlStore`.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from itertools import count
from math import inf
from pathlib import Path
from typing import Final, Self

import structlog

from objstore.cluster.control.lineage import (
    SESSIONS,
    SESSIONS_KEPT,
    ControlDump,
    contains,
    make_stamp,
    new_session,
    newest_write,
)
from objstore.cluster.control.problems import (
    BEHIND,
    ROLLED_BACK,
    UNCONFIRMED,
    explained,
    public_error,
)
from objstore.cluster.control.store import (
    CLUSTER_KEY,
    STATE_BEHIND,
    Change,
    ControlSource,
    Item,
    Precondition,
    Stamp,
)
from objstore.etcd.mirror.files import MirrorFiles
from objstore.etcd.mirror.follow_rules import check_identity, shares_history
from objstore.etcd.mirror.messages import Cursor, EtcdCall, Link, Position, Update
from objstore.model.errors import (
    CorruptRecord,
    HistoryForgotten,
    OtherCluster,
    StorageFull,
    Unavailable,
)
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import Changes, wait_for_event

__all__ = ["EtcdMirror", "Relay"]

RETRY_MIN_S: Final = 0.1
RETRY_MAX_S: Final = 5.0
"""The bounds of the backoff between attempts to connect to etcd."""
CONNECT_WAIT_S: Final = 6.0
"""How long a call waits for an attempt to connect."""
CATCH_UP_S: Final = 15.0
"""The maximum wait for an etcd write to reach the local mirror. It is long enough to switch away from a hung etcd server."""
REBUILD_S: Final = 15.0
"""How long into an outage calls wait for the automatic rebuild of etcd."""
_REPEAT_S: Final = 3 * RETRY_MIN_S
"""The pause before such a call is repeated."""
_CHANGING: Final = 0
"""The cache generation while the mirror is being written. No cache uses it."""

_log = structlog.get_logger("objstore.control")

Relay = Callable[[EtcdCall], Awaitable[Item | None]]
"""A function that runs `EtcdMirror.execute` on another node, for use while this node cannot reach etcd."""


class EtcdMirror:
    """A `ControlStore` that reads from a local mirror file of etcd. Use it in `async with`, and keep `follow` running."""

    def __init__(  # noqa: PLR0913 - keyword-only, and half of them optional
        self,
        path: Path,
        source: ControlSource,
        *,
        jitter: random.Random,
        on_fatal: Callable[[Exception], None],
        is_rebuilt_if_lost: Callable[[], bool] = lambda: False,
        confirm_write: Callable[[], Awaitable[None]] | None = None,
        changes: Changes | None = None,
    ) -> None:
        """Blocks. `is_rebuilt_if_lost` returns whether the nodes rebuild etcd by themselves if failed drives take its quorum.

        If `confirm_write` is given, a write that has reached the mirror succeeds only when that returns.
        """
        self.is_rebuilt_if_lost: Final = is_rebuilt_if_lost
        self._confirm_write = confirm_write
        self._source = source
        self._jitter = jitter
        self._on_fatal = on_fatal
        self.files = MirrorFiles(path)
        self._writing = asyncio.Lock()
        self._applied = 0
        """The etcd revision up to which the mirror is complete. It can exceed the revision of the last change in the file."""
        self._last_write = 0
        """The etcd revision of the last known write by this objstore cluster. Writes by other users of etcd do not count."""
        self._session = ""
        self._link = Link.DETACHED
        self._position = Position()
        self._watching: asyncio.Timeout | None = None
        self._delay_s = RETRY_MIN_S
        self._retry_now = asyncio.Event()
        self._attempted = asyncio.Event()
        self._advances = Changes()
        self._reloads = 0
        self._states = count(1)
        self._state = _CHANGING
        self._is_behind = False
        self._publish: Callable[[int], None] | None = None
        """See `publish_to`. None on a node without workers."""
        self.changes = changes or Changes()
        """Notified when the mirror advances or stops following etcd."""
        self.loaded = asyncio.Event()
        """Set once the mirror has caught up for the first time since startup, from etcd or from a peer connected to etcd."""
        self.problem: Unavailable | None = None
        """Why the last attempt to connect to etcd failed."""
        self.is_etcd_full = False
        self._failing_since_s = inf
        self._fence = 0
        self.find_relay: Callable[[], Relay | None] = unset_hook("EtcdMirror.find_relay")
        """Returns a function that sends calls through a peer which reaches etcd, or None. `PeerSync` attaches it."""
        with suppress(CorruptRecord):
            self._position = self.files.position()
            self._last_write = max(self.files.sessions().values(), default=0)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.files.aclose()

    @property
    def cluster(self) -> str:
        return self.files.cluster

    @property
    def is_following(self) -> bool:
        """Whether the mirror gets its changes directly from etcd."""
        return self._link is Link.FOLLOWING

    @property
    def position(self) -> Position:
        return Position(*self._position.order, int(self._link))

    @property
    def newest(self) -> Position:
        """The position that another node's mirror of etcd must reach to include every change in this mirror."""
        return self._position._replace(revision=min(self._position.revision, self._last_write))

    @property
    def fence(self) -> int:
        """The number of the newest rebuild that this node knows of. The mirror takes no change of an earlier etcd."""
        return max(self._fence, self._position.recoveries)

    @property
    def awaits_rebuild(self) -> bool:
        """Whether a rebuild has begun whose etcd the mirror has not loaded yet."""
        return self._fence > self._position.recoveries

    def raise_fence(self, recoveries: int) -> None:
        """Stop following any etcd that is older than the rebuild with this number."""
        self._fence = max(self._fence, recoveries)
        self.reconnect()

    async def reach(self, position: Position) -> None:
        """Wait until this mirror is at or beyond `position`, by `Position.order`. Raises `Unavailable` after `CATCH_UP_S`."""
        await self._wait_until(lambda: self._position.order >= position.order)

    def last_change(self, prefix: str, *, after_revision: int) -> int:
        """Return the revision of the last change under `prefix` after `after_revision`, or 0. A reload counts as a change."""
        return self.files.read(
            lambda reader: reader.last_change(prefix, after_revision=after_revision)
        )

    @property
    def is_behind(self) -> bool:
        """Whether the mirror is known to lack changes. If so, the node must not serve requests."""
        return self._is_behind

    @is_behind.setter
    def is_behind(self, value: bool) -> None:
        self._is_behind = value
        self._publish_state(self._state)

    def require_current(self) -> None:
        """Raise `Unavailable` if the mirror is known to lack changes, because the node must not serve requests then."""
        if self._is_behind:
            raise public_error(BEHIND)

    def publish_to(self, publish: Callable[[int], None]) -> None:
        """Call `publish` with the cache invalidation number (`generation`), now and whenever that number changes."""
        self._publish = publish
        self._publish_state(self._state)

    def _publish_state(self, state: int) -> None:
        self._state = state
        if self._publish is not None:
            self._publish(STATE_BEHIND if self._is_behind else state)

    async def move_to(self, path: Path) -> None:
        """Copy the mirror of etcd to the file `path`, and use that file from now on. The `follow` task must not be running.

        If the mirror is damaged, copy the items from etcd instead. Raises `Unavailable` if etcd does not have them either, and
        `apsw.Error` or `OSError` if the new file cannot be written.
        """

        async def fetch() -> ControlDump:
            return ControlDump.of(*await self._source.dump())

        async with self._writing:
            self._publish_state(_CHANGING)
            await self.files.move_to(path, fetch, self._position)

    def reconnect(self) -> None:
        """Reconnect to etcd now, and check again that etcd has not lost any change that the local mirror has."""
        self._detach()
        self._source.forget_servers()
        self._retry_now.set()

    # --- ControlStore

    @property
    def generation(self) -> int:
        return 0 if self._is_behind else self._state

    async def revision(self) -> int:
        return self.files.revision()

    async def get(self, key: str) -> Item | None:
        """Read an item from the mirror, or from etcd if the mirror lacks it. Raises `Unavailable` only if etcd is needed."""
        return self.files.get(key) or await self._call(EtcdCall("get", key))

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        return self.files.items(prefix, after, limit)

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """Return the new revision, or None if a condition failed. `while_held` is one on another item, such as a lock."""
        item = await self._call(EtcdCall("put", key, value, expected_revision, while_held))
        return None if item is None else item.revision

    async def delete(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> bool:
        call = EtcdCall("delete", key, b"", expected_revision, while_held)
        return await self._call(call) is not None

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """Yield the later changes as they reach the mirror. Raises `HistoryForgotten` for a gap, as after a reload."""
        revision = after_revision
        reloads = self._reloads
        while True:
            changed = self._advances.next  # Taken first, so that a change during the read sets it.
            if reloads != self._reloads or revision > self.files.reader.revision():
                raise HistoryForgotten(revision=revision)
            changes = self.files.reader.changes(prefix, after_revision=revision)
            for change in changes:
                revision = change.revision
                yield change
            if not changes:
                await changed.wait()

    # --- calls to etcd

    async def _call(self, call: EtcdCall) -> Item | None:
        """Run a call on etcd, or through a peer if this node cannot reach etcd. Return what `execute` returns.

        While the nodes may be rebuilding etcd, repeat a read, or a write that has not been sent, for up to `REBUILD_S`.
        """
        clock = asyncio.get_running_loop().time
        recoveries = self._position.recoveries
        while True:
            if self.problem is None or self.find_relay() is None:
                await self._await_connection()
            if call.names_revision and recoveries != self._position.recoveries:
                return None  # A rebuild has renumbered the revisions, so the condition could hold by chance.
            relay = self.find_relay() if self._link is Link.DETACHED else None
            will_be_sent = relay is not None or self.is_following
            is_repeatable = call.operation == "get" or not will_be_sent
            try:
                item = await (self._relay(relay, call) if relay else self.execute(call))
            except Unavailable:
                self._failing_since_s = min(self._failing_since_s, clock())
                is_early = clock() < self._failing_since_s + REBUILD_S
                if not (is_repeatable and is_early and self.is_rebuilt_if_lost()):
                    raise
                await asyncio.sleep(_REPEAT_S)
            else:
                self._failing_since_s = inf
                if self._confirm_write and item is not None and call.operation != "get":
                    await self._confirm_write()
                return item

    async def _relay(self, relay: Relay, call: EtcdCall) -> Item | None:
        """Run a call through a peer. After a write, wait until the local mirror has it."""
        recoveries = self._position.recoveries
        item = await relay(call)
        if item is not None and call.operation != "get":
            await self._await_write(recoveries, item.revision)
        return item

    async def _await_write(self, recoveries: int, revision: int) -> None:
        """Wait until the mirror has a write. Raises `Unavailable` if a rebuild has begun since, which may have missed it."""
        await self._wait_until(lambda: self._applied >= revision or self.fence != recoveries)
        if self.fence != recoveries:
            raise public_error(UNCONFIRMED)

    async def execute(self, call: EtcdCall) -> Item | None:
        """Run a get, put or delete directly on etcd.

        A put or delete returns an `Item` with the key and the new revision but no value. It returns None if a condition
        failed or the item to delete does not exist.
        """
        if self._link is Link.DIVERGED:
            raise public_error(ROLLED_BACK)
        if self._link is Link.DETACHED:
            raise explained(self.problem or Unavailable())
        try:
            if call.operation == "get":
                return await self._source.get(call.key)
            recoveries = self._position.recoveries
            revision = await self._write(call)
            if not revision:
                await self._await_current(call.key)
                return None
            await self._await_write(recoveries, revision)
        except HistoryForgotten as error:
            self.reconnect()
            raise public_error(ROLLED_BACK) from error
        except Unavailable as error:
            public = explained(error)
            _log.warning("etcd_request_failed", cause=str(error), step=public.message)
            raise public from error
        return Item(call.key, b"", revision)

    async def _await_connection(self) -> None:
        """If the mirror is not connected to etcd, wait for the next connection attempt to end."""
        if self._link is Link.DETACHED:
            self._retry_now.set()
            await wait_for_event(self._attempted, CONNECT_WAIT_S)

    async def _write(self, call: EtcdCall) -> int | None:
        """Send a put or delete to etcd, with its rollback markers. Return the new revision, or 0 or None if nothing changed."""
        key, expected, held = call.key, call.expected_revision, call.while_held
        stamp = self._stamp(deleted_key=key if call.operation == "delete" else "")
        try:
            if call.operation == "put":
                return await self._source.put(
                    key, call.value, expected_revision=expected, while_held=held, stamp=stamp
                )
            return await self._source.remove(
                key, expected_revision=expected, while_held=held, stamp=stamp
            )
        except StorageFull:
            self.is_etcd_full = True
            if call.operation == "put" or stamp is None:
                raise
        # A full etcd still accepts a delete that writes nothing else, so omit the rollback markers: a revocation matters more.
        return await self._source.remove(
            key, expected_revision=expected, while_held=held, stamp=Stamp(stamp.after, {})
        )

    def _stamp(self, deleted_key: str) -> Stamp | None:
        """Return the condition and the markers with which a write detects a rollback of etcd. None during the bootstrap."""
        if not self._position.revision:
            return None
        sessions = self.files.sessions()
        own_revision = sessions.get(SESSIONS + self._session, self._applied)
        newer_sessions = [key for key, revision in sessions.items() if revision > own_revision]
        if len(newer_sessions) > SESSIONS_KEPT // 2:
            self._session = new_session()  # Another node may be about to prune the old marker.
        return make_stamp(self._session, sessions, deleted_key)

    async def _await_current(self, key: str) -> None:
        """Wait until the mirror has the current version of an item, so that a failed compare-and-set can be retried."""
        item = await self._source.get(key)
        known = self.files.reader.get(key)
        if item is not None:
            await self._wait_until(lambda: self._applied >= item.revision)
        elif known is not None:
            await self._wait_until(lambda: self.files.reader.get(key) != known)

    async def _wait_until(self, is_reached: Callable[[], bool]) -> None:
        """Wait until `is_reached` holds, testing it after each change. Raises `Unavailable` after `CATCH_UP_S`."""
        try:
            async with asyncio.timeout(CATCH_UP_S):
                while True:
                    changed = self._advances.next
                    if is_reached():
                        return
                    await changed.wait()
        except TimeoutError as error:
            raise Unavailable("etcd committed a change that has not reached this node") from error

    # --- updates between peers

    def dump(self) -> ControlDump:
        """Return the content of the mirror."""
        return self.files.dump()

    def cursor(self) -> Cursor:
        """Return how far this mirror has advanced. After a failed write the cursor is empty, so a peer sends all items."""
        if self.files.has_failed:
            return Cursor()
        return Cursor(tuple(self.position), newest_write(self.files.sessions()))

    def shares_history(self, cursor: Cursor) -> bool:
        return shares_history(self.position, self.files.sessions(), cursor)

    async def updates_after(self, cursor: Cursor) -> Update:
        """Return the changes that a peer at `cursor` lacks, or all items if the change history cannot supply them."""
        async with self._writing:
            after = Position.of(cursor.position).revision
            if self.shares_history(cursor) and after <= self._position.revision:
                changes = self.files.changes_after(after)
                if changes is not None:
                    return Update(self._position.revision, changes)
            known = self.dump()
            return Update(known.revision, items=[*known.items.values()])

    async def apply(self, cursor: Cursor, update: Update) -> ControlDump | None:
        """Update this node's etcd mirror with what a peer sent: either recent changes or a full copy of the peer's mirror.

        If each mirror has changes that the other lacks, apply nothing and return the peer's full copy. Otherwise return None.
        """
        async with self._writing:
            if self.files.has_failed and not self.files.is_full:
                raise Unavailable("the mirror's drive has failed")
            if self.awaits_rebuild:
                raise Unavailable("this node waits for the rebuilt etcd")
            if update.items is None:
                if Position.of(cursor.position).generation != self._position.generation:
                    raise Unavailable("the mirror was replaced during the request")
                last = self.files.reader.revision()
                later = [change for change in update.changes if change.revision > last]
                if later:
                    self._detach()
                    await self._append(later)
                return None
            known = self.files.dump_or_placeholder()
            other = ControlDump.of(update.revision, update.items)
            if known.cluster not in {"", other.cluster}:
                raise OtherCluster("the peer belongs to another cluster")
            if known.has_history and contains(known, other):
                return None
            if not contains(other, known):
                if not self.is_following:
                    self._link = Link.DIVERGED  # A peer that reaches etcd will fetch this mirror.
                return other
            self._detach()
            self._link = Link.DETACHED
            await self._replace(known, other)
            return None

    # --- following etcd

    async def follow(self) -> None:
        """Follow etcd until cancelled. If the drive fails or etcd belongs to another cluster, call `on_fatal` and return."""
        while True:
            try:
                if await self._connect():
                    await self._watch_etcd()
            except Unavailable as error:
                if self._is_fatal(error):
                    self._on_fatal(error)
                    return
            finally:
                self._detach()
            delay_s = self._delay_s
            self._delay_s = min(2 * delay_s, RETRY_MAX_S)
            # A waiting call can cut the pause short, except for its first part.
            await asyncio.sleep(RETRY_MIN_S * self._jitter.uniform(0.5, 1.0))
            await wait_for_event(self._retry_now, (delay_s - RETRY_MIN_S) * self._jitter.random())

    async def _connect(self) -> bool:
        """Copy the items of etcd into the mirror. Return False instead if etcd lacks a change that the mirror has."""
        self._retry_now.clear()
        try:
            await self._source.get(CLUSTER_KEY)  # Fail before locking if etcd is unreachable.
            async with self._writing:
                known = self.files.dump_or_placeholder()
                found = ControlDump.of(*await self._source.dump())
                is_rebuilding = self.awaits_rebuild and self.is_rebuilt_if_lost()
                check_identity(known, found, self.fence, is_rebuilding=is_rebuilding)
                self.problem = None
                if not contains(found, known):
                    self._link = Link.DIVERGED
                    return False
                await self._replace(known, found)
                self._link = Link.FOLLOWING
                self._session = new_session()
        except Unavailable as error:
            if self.problem is None:
                _log.warning("control_store_away", cause=str(error), step=explained(error).message)
            self.problem = error
            if self.fence:
                self._source.forget_servers()  # A member of a replaced etcd may have responded first.
            raise
        finally:
            self._attempted.set()
            self._attempted = asyncio.Event()
        self.loaded.set()
        return True

    async def _watch_etcd(self) -> None:
        """Apply the changes from an etcd watch to the mirror, until the connection ends or `_detach` interrupts it."""
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        batches = self._source.watch_batches("", after_revision=self._applied)
        try:
            async with asyncio.timeout(None) as interrupt, aclosing(batches):
                self._watching = interrupt
                async for changes in batches:
                    async with self._writing:
                        if not self.is_following:
                            return
                        self._watching = None  # Never interrupt a write.
                        await self._append(changes)
                        self._watching = interrupt
                    self._delay_s = RETRY_MIN_S
                    if self._link is not Link.FOLLOWING:
                        return
        except TimeoutError:
            return
        finally:
            self._watching = None
            if loop.time() - started_s > RETRY_MAX_S:
                self._delay_s = RETRY_MIN_S

    def _detach(self) -> None:
        """Stop watching etcd. The next connection checks again that etcd has every change that the mirror has."""
        if self.is_following:
            self._link = Link.DETACHED
            self.changes.notify()
            if self._watching is not None:
                self._watching.reschedule(0)

    def _is_fatal(self, error: Unavailable) -> bool:
        """Return whether `follow` must end. A full drive is no reason, because the next connection rewrites the mirror."""
        has_failed = self.files.has_failed and not self.files.is_full
        return has_failed or isinstance(error, OtherCluster)

    # --- writing the file, with the lock held

    async def _append(self, changes: Sequence[Change]) -> None:
        self._publish_state(_CHANGING)
        await self.files.append(changes)
        self._last_write = changes[-1].revision
        self._advance(changes[-1].revision)

    async def _replace(self, known: ControlDump, found: ControlDump) -> None:
        self._publish_state(_CHANGING)
        await self.files.replace(found)
        if known.items != found.items:
            self._reloads += 1  # The history has a gap, which ends the watches.
        self._last_write = max((item.revision for item in found.items.values()), default=0)
        self._advance(found.revision)

    def _advance(self, revision: int) -> None:
        """Record that the mirror is complete up to `revision`, and wake all that wait for it."""
        self._applied = revision
        self._position = self.files.position()
        self._publish_state(next(self._states))
        self._advances.notify()
        self.changes.notify()
