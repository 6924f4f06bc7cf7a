"""What a node follows, in memory: it can go away, forget its history, and be another one when it comes back."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence

from objstore.cluster.control.store import Change, Item, Precondition, Stamp
from objstore.model.errors import HistoryForgotten, StorageFull, Unavailable

__all__ = ["MemoryEtcd"]


class MemoryEtcd:
    """`ControlSource`. Several nodes may share one."""

    def __init__(self) -> None:
        self.items: dict[str, Item] = {}
        self.changes: list[Change] = []
        self.revision = 1
        self.calls: list[str] = []
        """Names of the methods that were called, one that found nobody, too."""
        self.is_full = False
        self._oldest = 1
        self._restores = 0
        self._is_here = True
        self._news = asyncio.Event()

    def go(self) -> None:
        """Answer nobody from now on, and end all watches."""
        self._is_here = False
        self._wake()

    def come(self) -> None:
        """Answer again."""
        self._is_here = True

    def compact(self) -> None:
        """Forget the history, as etcd does each hour."""
        self.changes.clear()
        self._oldest = self.revision

    def restore(self, revision: int, items: Sequence[Item]) -> None:
        """Go back to a dump, which ends all watches. A higher revision is etcd's `--bump-revision`."""
        self.revision, self.items = revision, {item.key: item for item in items}
        self._restores += 1
        self.compact()
        self._wake()

    async def check_space(self) -> None:
        """See `EtcdControlStore`."""
        self._take_call("check_space")
        self._check(None, writes=True)

    async def dump(self) -> tuple[int, Sequence[Item]]:
        """See `ControlSource`."""
        self._take_call("dump")
        return self.revision, [self.items[key] for key in sorted(self.items)]

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        self._take_call("get")
        return self.items.get(key)

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int | None:
        """See `EtcdControlStore`."""
        self._take_call("put")
        self._check(stamp, writes=True)
        if expected_revision not in {None, self._revision_of(key)}:
            return None
        if while_held is not None and self._revision_of(while_held.key) != while_held.revision:
            return None
        self._change(key, value, stamp)
        return self.revision

    async def remove(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int:
        """See `ControlSource`."""
        self._take_call("remove")
        self._check(stamp, writes=bool(stamp and stamp.writes))
        if while_held is not None and self._revision_of(while_held.key) != while_held.revision:
            return 0
        if key not in self.items or expected_revision not in {None, self._revision_of(key)}:
            return 0
        self._change(key, None, stamp)
        return self.revision

    def forget_servers(self) -> None:
        """There is only one."""

    async def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        """See `ControlSource`."""
        revision, restores = after_revision, self._restores
        while restores == self._restores:
            self._take_call("watch")
            if not self._oldest <= revision <= self.revision:
                raise HistoryForgotten(revision=revision)
            news = self._news
            later = [change for change in self.changes if change.revision > revision]
            if later:
                revision = later[-1].revision
                yield [change for change in later if change.key.startswith(prefix)]
            else:
                await news.wait()

    def _take_call(self, name: str) -> None:
        self.calls.append(name)
        if not self._is_here:
            raise Unavailable("etcd is away")

    def _revision_of(self, key: str) -> int:
        item = self.items.get(key)
        return 0 if item is None else item.revision

    def _check(self, stamp: Stamp | None, *, writes: bool) -> None:
        if writes and self.is_full:
            raise StorageFull("etcd is full")
        if stamp and stamp.after and self._revision_of(stamp.after.key) < stamp.after.revision:
            raise HistoryForgotten(revision=stamp.after.revision)

    def _change(self, key: str, value: bytes | None, stamp: Stamp | None) -> None:
        self.revision += 1
        for name, data in {key: value, **(stamp.writes if stamp else {})}.items():
            self.changes.append(Change(name, data, self.revision))
            if data is None:
                self.items.pop(name, None)
            else:
                self.items[name] = Item(name, data, self.revision)
        self._wake()

    def _wake(self) -> None:
        news, self._news = self._news, asyncio.Event()
        news.set()
