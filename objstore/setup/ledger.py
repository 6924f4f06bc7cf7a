"""What a store remembers about its setup files, and the lock that lets one run at a time (`docs/formats/control.md`)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from time import monotonic
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.cluster.control.keys import SETUP_KEY, SETUP_LOCK_KEY, SETUP_MARKS, SETUP_STARTS
from objstore.cluster.control.store import VALUE_BYTES_MAX, ControlStore, Item
from objstore.cluster.feature_level import FeatureGate
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import OperationAborted, Unavailable
from objstore.model.plural import counted
from objstore.model.versioned import RecordCodec
from objstore.setup.plan import KeyPair, Owned
from objstore.setup.problems import SetupError

if TYPE_CHECKING:
    from objstore.setup.file import Setup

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
    serial: int = 0
    withheld: tuple[str, ...] = ()
    """The declared access keys that a server's start has left revoked."""
    kept: int = 0
    """The number of safeguards that have left the file, and that a server's start has kept."""


_CODEC: Final = RecordCodec(LastRun, version=1)


def decode_run(item: Item) -> LastRun:
    return _CODEC.decode(item.value)


async def last_run_problems(control: ControlStore) -> list[str]:
    """Return the texts for the health report. Uses `list`, which needs no etcd."""
    texts = []
    for run in map(decode_run, await control.list(SETUP_KEY)):
        if not run.is_complete:
            texts.append(
                "a setup file is only partly applied. If no run is in progress, repeat `objstore-node apply FILE`"
            )
        if run.withheld:
            texts.append(
                f"the setup file declares {counted(len(run.withheld), 'revoked key')}, which a start does not restore; "
                "the server's log names each. Change its secret or remove it from the file, "
                "or restore it with `objstore-node apply FILE`"
            )
        if run.kept:
            texts.append(
                f"the setup file no longer declares {counted(run.kept, 'safeguard')}, which a start does not remove; "
                "the server's log names each. Restore the file if it is truncated, "
                "or confirm the removal with `objstore-node apply FILE`"
            )
    return texts


class Ledger:
    """Keeps the last run, and a mark for each file and key pair that the store has had."""

    def __init__(self, control: ControlStore, sealer: Sealer) -> None:
        self._control, self._sealer = control, sealer

    def digest(self, value: object) -> str:
        """It is keyed, so that a copy of the control store does not help to guess secrets."""
        return self._sealer.derive(f"setup {msgspec.json.encode(value, order='sorted').decode()}")

    async def last_run(self) -> LastRun:
        item = await self._control.get(SETUP_KEY)
        return decode_run(item) if item else LastRun()

    def is_complete_run_of(self, run: LastRun, setup: Setup) -> bool:
        return run.is_complete and run.digest == self.digest(setup)

    async def save(self, run: LastRun) -> None:
        if len(value := _CODEC.encode(run)) > VALUE_BYTES_MAX:
            raise SetupError("the names in the file exceed 1 MiB: declare fewer buckets or users")
        await FeatureGate(self._control).admit(run)
        await self._control.put(SETUP_KEY, value)

    async def is_new_to_node(self, node: str, setup: Setup) -> bool:
        """Return whether a file differs from the last one that the node shared with the store, or from all, if there is none."""
        known = await self._node_file(node)
        if known is None:
            return not await self.has_had(setup.file)
        return known not in (
            self.digest(setup.file),
            self.digest(setup),
        )  # 0.5.0 stored the second.

    async def save_node_file(self, node: str, file: object) -> None:
        if await self._node_file(node) != (digest := self.digest(file)):
            with suppress(Unavailable):  # A node must be able to start without etcd.
                await self._control.put(SETUP_STARTS + self.digest(node), digest.encode())

    async def _node_file(self, node: str) -> str | None:
        items = await self._control.list(SETUP_STARTS + self.digest(node))
        return items[0].value.decode() if items else None

    async def unseen(self, pairs: Iterable[KeyPair]) -> set[KeyPair]:
        """Return the key pairs that no run has found or made valid."""
        return {pair for pair in pairs if not await self.has_had(pair)}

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
