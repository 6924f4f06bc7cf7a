"""The control store of a worker on a single-drive node: it reads the file directly and sends writes to the main process.

A write returns after the main process's fsync, so every process sees it from then on. A watch also reads the file, and calls the
main process only to wait for a change.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from types import TracebackType
from typing import Final, Self

import msgspec

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import Change, ControlStore, Item
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.rpc.shared_page import Words

__all__ = [
    "CALL_S",
    "STATE_BEHIND",
    "STATE_WORD",
    "WATCH_CALL_S",
    "RemoteChanges",
    "RemoteControlStore",
    "register_control_writes",
]

CALL_S: Final = 30.0
WATCH_CALL_S: Final = 24 * 3_600.0
"""Timeout of a long poll for the next change."""
STATE_WORD: Final = 0
"""The word of the shared page that holds the `ControlStore.generation` of the main process, or `STATE_BEHIND`."""
STATE_BEHIND: Final = 2**63
"""The state of a cluster node whose mirror is known to lack changes. No process may serve requests."""


class Put(msgspec.Struct, frozen=True, array_like=True):
    """Write an item; see `ControlStore.put`."""

    key: str
    value: bytes
    expected_revision: int | None


class _Delete(msgspec.Struct, frozen=True, array_like=True):
    key: str
    expected_revision: int | None


class AwaitChange(msgspec.Struct, frozen=True, array_like=True):
    """Tell when something below a prefix is newer than a revision."""

    prefix: str
    after_revision: int


PUT: Final = Method[Put, int | None]("control.put", CALL_S)
DELETE: Final = Method[_Delete, bool]("control.delete", CALL_S)
AWAIT_CHANGE: Final = Method[AwaitChange, int]("control.await-change", WATCH_CALL_S)


class RemoteChanges:
    """The writes of `ControlStore`, sent to the main process, and the generation that it publishes."""

    def __init__(self, main: Client, page: Words) -> None:
        self._main = main
        self._page = page

    @property
    def generation(self) -> int:
        """See `ControlStore`. Raises `Unavailable` if the main process has exited."""
        state = self._page[STATE_WORD]
        return 0 if state == STATE_BEHIND else state

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        """See `ControlStore`."""
        return await PUT.call(self._main, Put(key, value, expected_revision))

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        """See `ControlStore`."""
        return await DELETE.call(self._main, _Delete(key, expected_revision))

    async def await_change(self, prefix: str, revision: int) -> None:
        """Return when something below a prefix has changed since a revision, or after a long while."""
        await AWAIT_CHANGE.call(self._main, AwaitChange(prefix, revision))


class RemoteControlStore(RemoteChanges):
    """`ControlStore` over the one file of the main process; an async context manager."""

    def __init__(self, path: Path, main: Client, page: Words) -> None:
        super().__init__(main, page)
        self._reader = ControlReader(path)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self._reader.close()

    async def revision(self) -> int:
        """See `ControlStore`."""
        return self._reader.revision()

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        return self._reader.get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`."""
        return self._reader.list(prefix, after=after, limit=limit)

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """See `ControlStore`; raise `HistoryForgotten` where changes after the revision are gone."""
        revision = after_revision
        while True:
            changes = self._reader.changes(prefix, after_revision=revision)
            for change in changes:
                revision = change.revision
                yield change
            if not changes:
                # The main process compares revisions, so a change since the read is not missed.
                await self.await_change(prefix, revision)


def register_control_writes(router: Router, store: ControlStore) -> None:
    """Serve `RemoteChanges` from the store of the main process."""

    async def put(request: Put) -> int | None:
        return await store.put(
            request.key, request.value, expected_revision=request.expected_revision
        )

    async def delete(request: _Delete) -> bool:
        return await store.delete(request.key, expected_revision=request.expected_revision)

    async def await_change(request: AwaitChange) -> int:
        async for change in store.watch(request.prefix, after_revision=request.after_revision):
            return change.revision
        return request.after_revision

    router.register(PUT, put)
    router.register(DELETE, delete)
    router.register(AWAIT_CHANGE, await_change)
