"""The control store as a worker sees it whose owner has more than one file to read: everything is asked of the owner.

No copy on a drive may be read here: it can be behind, or lost. What the owner said of an item is remembered for as long as the
number of its state stays the same, which it writes into a shared page before it answers with anything new. So a read sees what
any process was told before it began, and a look-up that repeats asks nobody. `ProxyEndpoint` is the owner's half.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Final, Protocol

import msgspec

from objstore.cluster.control.remote_store import CALL_S, WATCH_CALL_S, Peer, RemoteChanges
from objstore.cluster.control.store import Change, ControlStore, Item

__all__ = ["STATE_WORD", "ControlStoreProxy", "ProxyEndpoint", "Words"]

STATE_WORD: Final = 0
"""Word of the shared page with the number of the owner's state; 0 while it changes, and nothing may be remembered."""
KNOWN_MAX: Final = 10_000
SLICE_COUNT: Final = 1_000
SLICE_BYTES: Final = 4 * 1024 * 1024

REVISION: Final = "control.revision"
GET: Final = "control.get"
SLICE: Final = "control.slice"
NEXT_CHANGE: Final = "control.next-change"

_encode: Final = msgspec.msgpack.encode
_decode: Final = msgspec.msgpack.decode


class Words(Protocol):
    """A shared page, as its reader sees it."""

    def __getitem__(self, index: int) -> int:
        """Return a word; raise `Unavailable` when its owner is gone."""
        ...


class _After(msgspec.Struct, frozen=True, array_like=True):
    """Where a listing goes on."""

    prefix: str
    key: str
    count: int


class ControlStoreProxy(RemoteChanges):
    """`ControlStore` beside an owner that can be asked."""

    def __init__(self, owner: Peer, page: Words) -> None:
        super().__init__(owner)
        self._page = page
        self._known: dict[str, Item] = {}
        self._state = 0
        """What is known is of this one."""

    async def revision(self) -> int:
        """See `ControlStore`."""
        return _decode(await self._owner.call(REVISION, deadline_s=CALL_S), type=int)

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        state = self._page[STATE_WORD]
        if state != self._state or len(self._known) >= KNOWN_MAX:
            self._known, self._state = {}, state
        item = self._known.get(key)
        if item is None:
            answer = await self._owner.call(GET, key.encode(), deadline_s=CALL_S)
            item = _decode(answer, type=Item | None)
            if item is not None and state and state == self._page[STATE_WORD]:
                self._known[key] = item
        return item

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`; slice by slice, since all of them may be longer than an answer."""
        found: list[Item] = []
        while not limit or len(found) < limit:
            asked = _After(
                prefix, after, min(limit - len(found), SLICE_COUNT) if limit else SLICE_COUNT
            )
            answer = await self._owner.call(SLICE, _encode(asked), deadline_s=CALL_S)
            items = _decode(answer, type=list[Item])
            if not items:
                break
            found += items
            after = items[-1].key
        return found

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """See `ControlStore`; raise `HistoryForgotten` where changes after the revision are gone."""
        revision = after_revision
        while True:
            asked = _encode((prefix, revision))
            answer = await self._owner.call(NEXT_CHANGE, asked, deadline_s=WATCH_CALL_S)
            change = _decode(answer, type=Change)
            revision = change.revision
            yield change


class ProxyEndpoint:
    """Answers from the owner's store."""

    def __init__(self, store: ControlStore) -> None:
        self._store = store
        self.methods: Mapping[str, Callable[[bytes], Awaitable[bytes]]] = {
            REVISION: self._revision,
            GET: self._get,
            SLICE: self._slice,
            NEXT_CHANGE: self._next_change,
        }

    async def _revision(self, _body: bytes) -> bytes:
        return _encode(await self._store.revision())

    async def _get(self, body: bytes) -> bytes:
        return _encode(await self._store.get(body.decode()))

    async def _slice(self, body: bytes) -> bytes:
        asked = _decode(body, type=_After)
        found: list[Item] = []
        size = 0
        for item in await self._store.list(asked.prefix, after=asked.key, limit=asked.count):
            size += len(item.value)
            if found and size > SLICE_BYTES:
                break
            found.append(item)
        return _encode(found)

    async def _next_change(self, body: bytes) -> bytes:
        prefix, revision = _decode(body, type=tuple[str, int])
        changes = self._store.watch(prefix, after_revision=revision)
        return _encode(await anext(changes))
