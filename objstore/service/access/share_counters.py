"""Download counts of share links.

A process counts downloads in memory. `objstore.jobs.security.share_counters` adds them to items of the control store once a
minute, at most 200 links at a time. A process that exits loses the counts that it has not saved.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

import msgspec

from objstore.cluster.control.keys import SHARE_COUNTERS
from objstore.cluster.control.store import ControlStore
from objstore.iam.state.directory import Directory
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.versioned import RecordCodec
from objstore.s3.inputs import GetObjectInput
from objstore.service.ports import Call, Handler

__all__ = ["Fetched", "ShareCounters"]

_SAVED_MAX: Final = 200
"""The maximum number of links whose counts one `save` writes."""


class Fetched(msgspec.Struct, frozen=True, array_like=True):
    """The download count and the last download time of one share link."""

    times: int = 0
    last: Instant = Instant(0)

    def __add__(self, other: Fetched) -> Fetched:
        return Fetched(self.times + other.times, max(self.last, other.last))


_CODEC: Final = RecordCodec(Fetched, version=1)


class ShareCounters:
    """The share link download counters of one process."""

    def __init__(self, control: ControlStore, directory: Directory) -> None:
        self._control = control
        self._directory = directory
        self._new: dict[str, Fetched] = {}
        """The unsaved counts, by control-store key."""

    def counting(self, handler: Handler) -> Handler:
        """Wrap GetObject to count downloads. Media players request many ranges, so only those from byte 0 count."""

        async def counted(call: Call, asked: GetObjectInput) -> Any:
            found = await handler(call, asked)
            share = self._directory.share_with(call.identity.access_key)
            if share is not None and (asked.range is None or asked.range.first == 0):
                account, record = share
                self._note(_key(account, record.name), Fetched(1, call.now))
            return found

        return counted

    def _note(self, key: str, fetched: Fetched) -> None:
        self._new[key] = self._new.get(key, Fetched()) + fetched

    async def save(self) -> None:
        """Add the new counts to the control store. They are kept if it is unavailable."""
        for key in list(islice(self._new, _SAVED_MAX)):
            fetched = self._new.pop(key)
            try:
                await self._add(key, fetched)
            except Unavailable:
                self._note(key, fetched)
                raise

    async def _add(self, key: str, fetched: Fetched) -> None:
        """Add to a stored count with compare-and-set, because other processes update it too."""
        while True:
            item = await self._control.get(key)
            before, revision = Fetched(), 0
            if item is not None:
                before, revision = _CODEC.decode(item.value), item.revision
            value = _CODEC.encode(before + fetched)
            if await self._control.put(key, value, expected_revision=revision) is not None:
                return

    async def of(self, account: CanonicalId) -> dict[str, Fetched]:
        """Return the counts of an account's share links by name, including unsaved ones."""
        begin = _key(account, "")
        known = {item.key: _CODEC.decode(item.value) for item in await self._control.list(begin)}
        for key, fetched in self._new.items():
            if key.startswith(begin):
                known[key] = known.get(key, Fetched()) + fetched
        return {key.removeprefix(begin): fetched for key, fetched in known.items()}

    async def forget_all_but(self, account: CanonicalId, names: set[str]) -> None:
        """Delete the counts of the account's links that are not in `names`."""
        for name in await self.of(account):
            if name not in names:
                self._new.pop(_key(account, name), None)
                await self._control.delete(_key(account, name))


def _key(account: CanonicalId, name: str) -> str:
    return f"{SHARE_COUNTERS}{account}/{name}"
