"""What a store remembers about its setup files, and the lock that lets one run at a time (`docs/formats/control.md`)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from time import monotonic
from typing import Final

import msgspec

from objstore.cluster.control.keys import SETUP_KEY, SETUP_LOCK_KEY, SETUP_MARKS, SETUP_STARTS
from objstore.cluster.control.store import VALUE_BYTES_MAX, ControlStore
from objstore.iam.sealing import Sealer
from objstore.model.errors import OperationAborted, Unavailable
from objstore.model.versioned import RecordCodec
from objstore.setup.plan import Owned
from objstore.setup.problems import SetupError

ABANDONED_S: Final = 45.0
"""A lock that is not renewed for this long is taken over. It exceeds the time for which a write can wait."""
_RENEW_S: Final = 2.0
_POLL_S: Final = 0.1


class LastRun(msgspec.Struct, frozen=True, array_like=True):
    """Until a run is complete, `owned` also has what the previous files declared."""

    digest: str = ""
    owned: Owned = {}
    is_complete: bool = False
    file_digest: str = ""
    """Unlike `digest`, it omits the secrets."""


_CODEC: Final = RecordCodec(LastRun, version=1)


async def is_unfinished(control: ControlStore) -> bool:
    """Uses `list`, which needs no etcd."""
    return any(not _CODEC.decode(item.value).is_complete for item in await control.list(SETUP_KEY))


class Ledger:
    """Keeps the last run, and a mark for each file and key pair that the store has had."""

    def __init__(self, control: ControlStore, sealer: Sealer) -> None:
        self._control, self._sealer = control, sealer

    def digest(self, value: object) -> str:
        """It is keyed, so that a copy of the control store does not help to guess secrets."""
        return self._sealer.derive(f"setup {msgspec.json.encode(value, order='sorted').decode()}")

    async def last_run(self) -> LastRun:
        item = await self._control.get(SETUP_KEY)
        return _CODEC.decode(item.value) if item else LastRun()

    async def save(self, run: LastRun) -> None:
        if len(value := _CODEC.encode(run)) > VALUE_BYTES_MAX:
            raise SetupError("the names in the file exceed 1 MiB: declare fewer buckets or users")
        await self._control.put(SETUP_KEY, value)

    async def last_start(self, node: str) -> str | None:
        """Return the digest of the setup with which a node last started."""
        items = await self._control.list(SETUP_STARTS + self.digest(node))
        return items[0].value.decode() if items else None

    async def save_start(self, node: str, setup: object) -> None:
        if await self.last_start(node) != (digest := self.digest(setup)):
            with suppress(Unavailable):  # A node must be able to start without etcd.
                await self._control.put(SETUP_STARTS + self.digest(node), digest.encode())

    async def has_had(self, value: object) -> bool:
        return bool(await self._control.list(SETUP_MARKS + self.digest(value)))

    async def mark(self, *values: object) -> None:
        for value in values:
            if not await self.has_had(value):
                await self._control.put(SETUP_MARKS + self.digest(value), b"")


class RunLock:
    """Taking it is a write, which also brings the node's copy of the control store up to date."""

    def __init__(self, control: ControlStore, node: str) -> None:
        self._control, self._node = control, node.encode()
        self._local = asyncio.Lock()
        self._revision, self._renewed_s = 0, 0.0

    @asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        async with self._local:
            await self._take()
            try:
                yield
            finally:
                with suppress(Unavailable):
                    await self._control.delete(SETUP_LOCK_KEY, expected_revision=self._revision)

    async def renew(self) -> None:
        """Call it before each write."""
        if monotonic() - self._renewed_s > _RENEW_S and not await self._swap(self._revision):
            raise OperationAborted("Another node has taken over the setup.")

    async def _take(self) -> None:
        seen, since_s = None, monotonic()
        while True:
            if (item := await self._control.get(SETUP_LOCK_KEY)) != seen:
                seen, since_s = item, monotonic()
            is_free = not item or item.value == self._node or monotonic() - since_s > ABANDONED_S
            if is_free and await self._swap(item.revision if item else 0):
                return
            await asyncio.sleep(_POLL_S)

    async def _swap(self, expected: int) -> bool:
        sent_s = monotonic()
        if revision := await self._control.put(
            SETUP_LOCK_KEY, self._node, expected_revision=expected
        ):
            self._revision, self._renewed_s = revision, sent_s
        return bool(revision)
