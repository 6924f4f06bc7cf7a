"""The control store on etcd. See `objstore.cluster.control.store` for the interface.

Guarantees
    * Reads are linearizable. A write is acknowledged after a majority of the servers has made it durable.
    * A write is applied at most once. A lost connection or a missed deadline raises `Unavailable`, and the outcome is unknown.
    * If etcd is electing a leader, a transaction is sent only after the election. If a later election drops the transaction, the
      call fails soon afterwards instead of waiting for its timeout.
    * All pages of a listing are read at the same revision.
    * A watch survives lost connections and server restarts. It resumes from the last revision that it delivered, without gaps or
      repeats; this works because every write has its own revision. It raises `HistoryForgotten` if etcd has compacted the
      revisions that it needs, and `Unavailable` after `watch_retry_s` without a reachable server.

The store uses the JSON gateway that every etcd server has (docs/adr/0009). The watch works around two etcd defects. First,
progress notifications can overtake events, so none are requested. Second, a watch that starts exactly at the compacted revision
can miss a delete, so after creating a watch the store checks that the revision before its start is still readable.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, MutableSequence, Sequence
from contextlib import closing, suppress
from typing import Any, Final, Self

from objstore.cluster.control.store import Change, Item, Precondition, Stamp, check_value
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient, WatchStream
from objstore.etcd.client.membership import member_nodes
from objstore.etcd.client.messages import DeleteReply, PutReply, RangeReply, TxnReply, range_end
from objstore.model.errors import HistoryForgotten, Unavailable, check
from objstore.runtime.tasks import background, until_tick

__all__ = ["EtcdControlStore"]

_RANGE: Final = "/v3/kv/range"
_PUT: Final = "/v3/kv/put"
_DELETE: Final = "/v3/kv/deleterange"
_TXN: Final = "/v3/kv/txn"
PAGE_ITEMS: Final = 500
LIST_ATTEMPTS: Final = 3
"""The maximum number of attempts to list keys. A listing restarts if etcd compacts the revision being read between two pages."""
SLOW_WRITE_S: Final = 0.25
"""A write that takes longer than this is checked for a leader election, and again after each such time."""
BACK_OFF_MIN_S: Final = 0.1
BACK_OFF_MAX_S: Final = 3.0


class EtcdControlStore:
    """`ControlStore` on etcd. Use it as an async context manager. It connects on the first call."""

    def __init__(self, settings: EtcdSettings, *, jitter: random.Random) -> None:
        check(settings.key_prefix.isascii(), "the prefix of keys is ASCII")
        check(settings.key_prefix, "the cluster's keys need a prefix of their own")
        self._settings = settings
        self._jitter = jitter
        self._client = EtcdClient(settings)
        self._prefix = settings.key_prefix.encode("ascii")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self._client.close()

    def forget_servers(self) -> None:
        """Accept the next etcd cluster that responds, whatever its ID. Call this after a recovery has replaced etcd."""
        self._client.forget_servers()

    async def voters(self) -> tuple[str, ...]:
        """Return the nodes whose managed members vote. The list is current if it follows a read."""
        return tuple(str(node) for node in await member_nodes(self._client))

    # --- ControlStore

    generation = 0
    """A change counter for cache invalidation. Here it is always 0 ("do not cache"), because other clients also write to etcd."""

    async def revision(self) -> int:
        reply = await self._client.read(_RANGE, {"key": self._prefix, "limit": 1}, RangeReply)
        return reply.header.revision

    async def get(self, key: str) -> Item | None:
        reply = await self._client.read(_RANGE, {"key": self._key(key)}, RangeReply)
        return next(iter(reply.items(len(self._prefix))), None)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        _, items = await self._list(prefix, after, limit)
        return items

    async def dump(self) -> tuple[int, Sequence[Item]]:
        """Return etcd's current revision and all items at that revision. A watch can continue from it without gaps or repeats."""
        return await self._list("", "", 0)

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int | None:
        """Write an item and return its new revision, or None if a condition fails.

        There are two optional conditions: the item must have `expected_revision`, and the lock key in `while_held` must be
        unchanged. `stamp` identifies an earlier write that etcd must still have. If etcd has lost that write in a rollback, this
        method writes nothing and raises `HistoryForgotten`.
        """
        check(key.isascii(), "a key of the control store is not ASCII")
        check_value(value)
        conditions = self._conditions(key, expected_revision, while_held)
        if not conditions and stamp is None:
            put = {"key": self._key(key), "value": value}
            return (await self._client.write(_PUT, put, PutReply)).header.revision
        reply = await self._transact(conditions, self._operation(key, value), stamp)
        return reply.header.revision if reply.succeeded else None

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        return await self.remove(key, expected_revision=expected_revision) > 0

    async def remove(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int:
        """Delete an item if the conditions hold (see `put`). Return etcd's new revision, or 0 if nothing was deleted."""
        conditions = self._conditions(key, expected_revision, while_held)
        if stamp is not None:
            conditions.append(self._compare(key, "GREATER", 0))  # No stamp without a change.
        if not conditions:
            done = await self._client.write(_DELETE, {"key": self._key(key)}, DeleteReply)
            return done.header.revision if done.deleted else 0
        reply = await self._transact(conditions, self._operation(key, None), stamp)
        return reply.header.revision if reply.succeeded and reply.deleted else 0

    async def check_space(self) -> None:
        """Raise `StorageFull` if etcd is out of space. The probe is a write whose condition never holds, so it has no effect."""
        await self._transact([self._compare("", "LESS", 0)], self._operation("", b""), None)

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """Yield the changes under `prefix` after a revision, and reconnect whenever the connection is lost."""
        revision = after_revision
        back_off = _BackOff(self._settings.watch_retry_s, self._jitter)
        while True:
            try:
                stream = await self._open_watch(prefix, revision)
            except HistoryForgotten:
                raise
            except Unavailable as error:
                await back_off.wait(error)
                continue
            with closing(stream):
                while (changes := await self._next_changes(stream)) is not None:
                    back_off.reset()
                    for change in _later_than(revision, changes):
                        revision = change.revision
                        yield change

    async def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        """Watch a key prefix and yield the changes in batches, as etcd sends them. Stop when the connection is lost.

        Unlike `watch`, this does not reconnect, because the caller must first check that etcd was not rolled back in the
        meantime.
        """
        revision = after_revision
        with closing(await self._open_watch(prefix, revision)) as stream:
            while (changes := await self._next_changes(stream)) is not None:
                later = _later_than(revision, changes)
                if later:
                    revision = later[-1].revision
                    yield later

    # --- internals

    def _key(self, key: str) -> bytes:
        return self._prefix + key.encode()

    def _compare(self, key: str, result: str, revision: int) -> dict[str, Any]:
        """Return an etcd transaction condition on the revision of a key. A missing key has revision 0."""
        return {"target": "MOD", "result": result, "key": self._key(key), "mod_revision": revision}

    def _conditions(
        self, key: str, revision: int | None, held: Precondition | None
    ) -> MutableSequence[dict[str, Any]]:
        """Return the etcd conditions that `key` has `revision` and that `held` is unchanged. Either may be None."""
        expected = {}
        if held is not None:
            expected[held.key] = held.revision
        if revision is not None:
            expected[key] = revision
        return [self._compare(name, "EQUAL", value) for name, value in expected.items()]

    def _operation(self, key: str, value: bytes | None) -> dict[str, Any]:
        """Return the etcd operation that writes `value`, or that deletes the key if `value` is None."""
        if value is None:
            return {"request_delete_range": {"key": self._key(key)}}
        return {"request_put": {"key": self._key(key), "value": value}}

    async def _transact(
        self, conditions: Sequence[dict[str, Any]], change: dict[str, Any], stamp: Stamp | None
    ) -> TxnReply:
        """Run `change`, a put or delete, in one etcd transaction. `stamp` adds a condition and extra writes to detect rollbacks.

        `change` precedes the extra writes, because older objstore releases read only the first watch event of each revision.
        """
        after = None if stamp is None else stamp.after
        writes = {} if stamp is None else stamp.writes
        operations = [change, *(self._operation(key, value) for key, value in writes.items())]
        request = {"compare": [*conditions], "success": operations}
        if after is not None:
            request["compare"].append(self._compare(after.key, "GREATER", after.revision - 1))
            request["failure"] = [{"request_range": {"key": self._key(after.key)}}]
        reply = await self._send_to_live_leader(request)
        if after is not None and not reply.succeeded and reply.found_revision < after.revision:
            raise HistoryForgotten("etcd lacks an earlier write", revision=after.revision)
        return reply

    async def _send_to_live_leader(self, request: dict[str, Any]) -> TxnReply:
        """Send a transaction to etcd. If a leader election drops it, raise `Unavailable` instead of waiting for the timeout.

        An etcd member forwards a write to the leader that it knows, and never reports that the write was lost. A read, in
        contrast, returns once a new leader is elected. So this method reads the Raft term before it sends the write, and polls
        the term while it waits for the response. It gives up shortly after the term changes.
        """
        term = await self._term()

        async def expire_after_election() -> None:
            while True:
                await asyncio.sleep(SLOW_WRITE_S)
                with suppress(Unavailable):
                    if await self._term() != term:
                        # If the write has survived, the member has applied it by now.
                        limit.reschedule(asyncio.get_running_loop().time() + SLOW_WRITE_S)
                        return

        try:
            async with asyncio.timeout(None) as limit, background(expire_after_election):
                return await self._client.write(_TXN, request, TxnReply)
        except TimeoutError as error:
            raise Unavailable("etcd has elected another leader: the outcome is unknown") from error

    async def _term(self) -> int:
        """Return etcd's Raft term. The read waits for an election in progress."""
        reply = await self._client.read(_RANGE, {"key": self._prefix}, RangeReply)
        return reply.header.raft_term

    async def _list(self, prefix: str, after: str, limit: int) -> tuple[int, Sequence[Item]]:
        """List items at one consistent revision, and return that revision with them."""
        for _ in range(LIST_ATTEMPTS - 1):
            try:
                return await self._list_once(prefix, after, limit)
            except HistoryForgotten:
                continue
        return await self._list_once(prefix, after, limit)

    async def _list_once(self, prefix: str, after: str, limit: int) -> tuple[int, Sequence[Item]]:
        """Read a listing page by page, all at the revision of the first page. Raises `HistoryForgotten` after a compaction."""
        start, end = self._key(prefix), range_end(self._key(prefix))
        if after:
            start = max(start, self._key(after) + b"\x00")
        items: list[Item] = []
        revision = 0
        while start < end:
            page_items = min(PAGE_ITEMS, limit - len(items)) if limit else PAGE_ITEMS
            request = {"key": start, "range_end": end, "limit": page_items, "revision": revision}
            reply = await self._client.read(_RANGE, request, RangeReply)
            items += reply.items(len(self._prefix))
            revision = revision or reply.header.revision
            if not reply.more or len(items) == limit:
                break
            start = self._key(items[-1].key) + b"\x00"
        return revision, items

    async def _open_watch(self, prefix: str, after_revision: int) -> WatchStream:
        """Open a watch of the changes after a revision. Raises `HistoryForgotten` if that revision was compacted."""
        start = self._key(prefix)
        create = {
            "key": start, "range_end": range_end(start), "start_revision": after_revision + 1,
        }  # fmt: skip
        stream = await self._client.open_watch(create)
        try:
            if after_revision:
                await self._read_at(stream, after_revision)
        except BaseException:
            stream.close()
            raise
        return stream

    async def _next_changes(self, stream: WatchStream) -> Sequence[Change] | None:
        """Return the next changes, or None when the watch must be opened again."""
        # The wait ends on a tick that other loops share, in the last quarter of `watch_probe_s`.
        quarter_s = self._settings.watch_probe_s / 4
        try:
            async with asyncio.timeout(3 * quarter_s + until_tick(quarter_s)):
                replies = await stream.receive()
        except TimeoutError:
            return await self._probe(stream)
        except HistoryForgotten:
            raise
        except Unavailable:
            return None
        return [change for reply in replies for change in reply.changes(len(self._prefix))]

    async def _probe(self, stream: WatchStream) -> Sequence[Change] | None:
        """Check with a linearizable read that an idle watch's etcd server still has a quorum.

        Return an empty list of changes if it does, or else None.
        """
        try:
            await self._read_at(stream, 0)
        except Unavailable:
            return None
        return []

    async def _read_at(self, stream: WatchStream, revision: int) -> None:
        """Read from the watch's server at a revision, or at the current one for 0. It only tests that this is possible."""
        request = {"key": self._prefix, "limit": 1, "revision": revision}
        await self._client.read_at(stream.endpoint, _RANGE, request, RangeReply)


def _later_than(revision: int, changes: Sequence[Change]) -> Sequence[Change]:
    """Return the changes after `revision`, without duplicates. An etcd server that is catching up can resend earlier changes."""
    later: dict[tuple[int, str], Change] = {}
    newest = revision + 1
    for change in changes:
        if change.revision >= newest:
            newest = change.revision
            later[newest, change.key] = change
    return [*later.values()]


class _BackOff:
    """Exponential backoff with jitter for reconnecting a watch. It gives up after `retry_timeout_s` without a success."""

    def __init__(self, retry_timeout_s: float, jitter: random.Random) -> None:
        self._retry_timeout_s = retry_timeout_s
        self._jitter = jitter
        self._delay_s = BACK_OFF_MIN_S
        self._failing_since_s: float | None = None

    def reset(self) -> None:
        self._delay_s = BACK_OFF_MIN_S
        self._failing_since_s = None

    async def wait(self, error: Unavailable) -> None:
        """Sleep until the next attempt, or raise `error` if the retry timeout has expired."""
        now_s = asyncio.get_running_loop().time()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        if now_s - self._failing_since_s >= self._retry_timeout_s:
            raise error
        await asyncio.sleep(self._delay_s * self._jitter.uniform(0.5, 1.0))
        self._delay_s = min(2 * self._delay_s, BACK_OFF_MAX_S)
