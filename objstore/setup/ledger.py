"""The ledger: what a store records about its setup files, in the control store (`docs/formats/control.md`).

It has three parts:

- The last run, with the digest of its file and the names that the file owns.
- A mark for each file and each key pair that the store has had. Such a file or key pair is *known*. Marks are never deleted.
- For each node, its *node file*: the last file that was both configured on that node and applied to the store.

The ledger holds only digests of files and secrets. Marks and node files are read with `list`, which never needs etcd.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.cluster.control.keys import SETUP_KEY, SETUP_MARKS, SETUP_STARTS
from objstore.cluster.control.store import VALUE_BYTES_MAX, ControlStore, Item
from objstore.cluster.feature_level import FeatureGate
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import Unavailable
from objstore.model.plural import counted
from objstore.model.versioned import RecordCodec
from objstore.setup.plan import KeyPair, Owned
from objstore.setup.problems import SetupError

if TYPE_CHECKING:
    from objstore.setup.file import Setup
    from objstore.setup.schema import SetupFile


class LastRun(msgspec.Struct, frozen=True, array_like=True):
    """The stored record of the most recent run of a setup file. The defaults describe a store that has had no run."""

    digest: str = ""
    """The digest of the file together with its secrets."""
    owned: Owned = {}
    """The names that the file declares. Until the run is complete, it also has those of earlier files."""
    is_complete: bool = False
    """False while the run is in progress, and after it was interrupted."""
    file_digest: str = ""
    """The digest of the file without its secrets."""
    serial: int = 0
    """The file's serial, or 0 if it has none."""
    withheld: tuple[str, ...] = ()
    """The declared access keys that a server's start has left revoked."""
    kept: int = 0
    """The number of safeguards that have left the file, and that a server's start has kept."""


_CODEC: Final = RecordCodec(LastRun, version=1)


def decode_run(item: Item) -> LastRun:
    """Return the record of the last run from its control-store item."""
    return _CODEC.decode(item.value)


async def last_run_problems(control: ControlStore) -> list[str]:
    """Return a text for the health report about each thing that the last run of a setup file has left undone."""
    texts = []
    # There is at most one item. It is read with `list`, because `get` needs etcd if the item is absent.
    for item in await control.list(SETUP_KEY):
        run = decode_run(item)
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
    """Reads and writes the last run, the marks of known files and key pairs, and the node files."""

    def __init__(self, control: ControlStore, sealer: Sealer) -> None:
        self._control = control
        self._sealer = sealer

    def digest(self, value: object) -> str:
        """Return a keyed hash of a value's JSON. Without the store key, a copy of the ledger does not help to guess secrets."""
        text = msgspec.json.encode(value, order="sorted").decode()
        return self._sealer.derive(f"setup {text}")

    # --- the last run

    async def last_run(self) -> LastRun:
        """Return the record of the most recent run, or an empty record if the store has had none."""
        item = await self._control.get(SETUP_KEY)
        return decode_run(item) if item else LastRun()

    async def save(self, run: LastRun) -> None:
        """Store the record of the last run. Raises `SetupError` if its names do not fit into one control-store item."""
        value = _CODEC.encode(run)
        if len(value) > VALUE_BYTES_MAX:
            raise SetupError("the names in the file exceed 1 MiB: declare fewer buckets or users")
        await FeatureGate(self._control).admit(run)
        await self._control.put(SETUP_KEY, value)

    # --- known files and key pairs

    async def is_known(self, value: SetupFile | KeyPair) -> bool:
        """Return whether a run has marked this file or key pair, which means that the store has had it at some time."""
        marks = await self._control.list(SETUP_MARKS + self.digest(value))
        return bool(marks)

    async def mark_known(self, value: SetupFile | KeyPair) -> None:
        """Record permanently that the store has had this file or key pair."""
        if not await self.is_known(value):
            await self._control.put(SETUP_MARKS + self.digest(value), b"")

    async def unknown_pairs(self, pairs: Iterable[KeyPair]) -> set[KeyPair]:
        """Return those of the key pairs that no run has found in the store or made valid."""
        return {pair for pair in pairs if not await self.is_known(pair)}

    # --- node files

    async def is_new_to_node(self, node: str, setup: Setup) -> bool:
        """Return whether a file differs from the last one that was both configured on this node and applied to the store.

        If the node has never had such a file, return whether the file is new to the whole store.
        """
        node_digest = await self._node_file_digest(node)
        if node_digest is None:
            return not await self.is_known(setup.file)
        if node_digest == self.digest(setup.file):
            return False
        # Release 0.5.0 stored the digest of the file together with its secrets.
        return node_digest != self.digest(setup)

    async def save_node_file(self, node: str, file: SetupFile) -> None:
        """Record that `file` is both configured on the node and applied. Nothing is recorded while etcd is unavailable."""
        digest = self.digest(file)
        if await self._node_file_digest(node) == digest:
            return
        with suppress(Unavailable):  # A node must be able to start without etcd.
            await self._control.put(SETUP_STARTS + self.digest(node), digest.encode())

    async def _node_file_digest(self, node: str) -> str | None:
        """Return the digest that `save_node_file` has stored for the node, or None if there is none."""
        items = await self._control.list(SETUP_STARTS + self.digest(node))
        return items[0].value.decode() if items else None
