"""The root keys of a node's main process: rotates them, and keeps the key files in its data directories current.

A rotation is one write to the control store (`objstore.iam.state.root_rotation`), which every gateway follows. The files are
updated afterwards: at once on the nodes that respond, and otherwise at a start, at the return of a drive, or with the next health
report. A file never decides which keys a rotated store accepts, so an outdated one is harmless.

Only a rotation overwrites a file with unknown keys. An operator may have edited it, so it is reported until then.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.config.root_keys import (
    ROOT_KEYS_FILE,
    KeyCopy,
    KeyPair,
    RootKeys,
    copy_store_key,
    read_key_copies,
    write_key_copy,
)
from objstore.drive_management.root_key_copies import copy_problems
from objstore.health.diagnosis import NODE_CHECK_S, Problem
from objstore.iam.state.root_rotation import (
    ROTATION_KEY,
    Rotation,
    open_rotation,
    pair_fingerprint,
    read_rotation,
)
from objstore.model.errors import InvalidArgument, OperationAborted
from objstore.model.features import ROOT_KEY_ROTATION
from objstore.rpc.method import Method
from objstore.runtime import timeouts

if TYPE_CHECKING:
    from objstore.cluster.peers.peers import Peers

__all__ = ["KeyDirectories", "RootKeyManager"]

_REVOKED_SETTINGS: Final = (
    "the root keys in the settings are revoked, so the server ignores them. "
    "Put the current keys into the settings or remove the old ones, and restart the server"
)
_NOT_SAVED: Final = (
    f"no data directory has a readable {ROOT_KEYS_FILE}, so admin commands do not find the root keys. "
    "Make sure that the drives are writable, and restart the server"
)
_FILES_S: Final = 2.0
"""A report waits this long for the key files, and then uses their previous content. Other checks report a drive that hangs."""

_log = structlog.get_logger("objstore.keys")


class NodeKeys(msgspec.Struct, frozen=True):
    """What one node reports about its root keys."""

    fingerprints: tuple[str, ...]
    """Of the pairs that the node accepts or has in its files."""
    problems: tuple[str, ...]


_REFRESH: Final = Method[None, NodeKeys]("node.root_keys", NODE_CHECK_S)
"""Makes a node update its key files."""


class KeyDirectories(NamedTuple):
    """The data directories of a node."""

    in_service: Callable[[], Sequence[Path]]
    are_asleep: Callable[[], bool]
    is_read_only: bool = False


class RootKeyManager:
    """`stored` is the pair that belongs into the files. It is None if the store has only ever had keys from the settings."""

    def __init__(
        self,
        control: ControlStore,
        keys: RootKeys,
        stored: KeyPair | None,
        directories: KeyDirectories,
    ) -> None:
        self.keys = keys
        """The keys that this node accepts."""
        self._configured = keys.pair if keys.is_configured else None
        self._control = control
        self._stored = stored
        self._directories = directories
        self._rotation: Rotation | None = None
        self._copies: Sequence[KeyCopy] = ()
        self._peers: Peers | None = None
        self._on_change: Callable[[RootKeys, KeyPair], Awaitable[None]] | None = None
        """Set by `join`. It is None on a standalone node, where a rotation has to update only the key files."""
        self._read_lock = asyncio.Lock()
        self._file_lock = threading.Lock()

    async def start(self, holders: Collection[Path]) -> None:
        """Apply an earlier rotation, update the files, and create those that `holders` lack."""
        self._adopt(await read_rotation(self._control, self.keys.store_key))
        await asyncio.to_thread(self._update_files, holders)
        if not self.keys.is_configured and self._copies:
            current = (copy for copy in self._copies if copy.pair == self._stored)
            self.keys = replace(self.keys, file=next(current, self._copies[0]).file)
        for text in self._local().problems:
            _log.warning("root_keys_differ", cause=text)

    def join(self, peers: Peers, on_change: Callable[[RootKeys, KeyPair], Awaitable[None]]) -> None:
        """Include the other nodes. After a rotation, `on_change` gets this node's keys and the stored pair."""
        self._peers = peers
        self._on_change = on_change
        peers.router.register(_REFRESH, self._refresh)

    def notices(self) -> list[str]:
        """Return lines for the start banner."""
        return [f"ROOT KEYS     {text}" for text in self._local().problems]

    async def add_directory(self, directory: Path) -> None:
        """Write the key files of a drive that has returned or is new."""
        await asyncio.to_thread(copy_store_key, directory, self.keys.store_key)
        await asyncio.to_thread(self._update_files, [directory])

    async def problems(self) -> list[Problem]:
        """Update the files of all nodes that respond, and return what is still wrong."""
        nodes: dict[str, list[str]] = {}
        for address, node in (await self._refresh_all()).items():
            for text in node.problems:
                nodes.setdefault(text, []).extend([address] if address else [])
        return [Problem(name="root-keys", text=text, nodes=tuple(at)) for text, at in nodes.items()]

    async def rotate(self, control: ControlStore, pair: KeyPair) -> None:
        """Make `pair` the root keys, and revoke all others that a node has. `control` must wait for all gateways."""
        nodes = await self._refresh_all()
        has_old_secret = pair.secret_key.reveal() == self.keys.secret_key.reveal()
        if has_old_secret and pair.access_key != self.keys.access_key:
            raise InvalidArgument(
                "This is the current secret key. An access key is not secret, so choose a new secret key too."
            )
        item = await control.get(ROTATION_KEY)
        revoked = {one for node in nodes.values() for one in node.fingerprints}
        if earlier := open_rotation(None if item is None else item.value, self.keys.store_key):
            if earlier.has_revoked(pair):
                raise InvalidArgument("These root keys have been revoked. Choose others.")
            revoked |= {*earlier.revoked, pair_fingerprint(earlier.pair)}
        await FeatureGate(control).require(ROOT_KEY_ROTATION)
        value = Rotation.to(pair, revoked).seal(self.keys.store_key)
        revision = 0 if item is None else item.revision
        try:
            written = await control.put(ROTATION_KEY, value, expected_revision=revision)
        finally:
            # A write that failed may have been committed. The files then tell the operator the new keys.
            await self._refresh_all()
        if written is None:
            raise OperationAborted("Another request has just rotated the root keys.")
        _log.warning("root_keys_rotated", access_key=pair.access_key)

    async def _refresh_all(self) -> dict[str, NodeKeys]:
        """Return the reports by address. The health report names the nodes that do not respond."""
        if self._peers is None:
            return {"": await self._refresh(None)}
        local, others = await asyncio.gather(
            self._refresh(None), _REFRESH.broadcast(self._peers.others, None)
        )
        remote = {peer.address: keys for peer, keys in others.responses.items()}
        return {self._peers.address: local} | remote

    async def _report_change(self, keys: RootKeys, stored: KeyPair) -> None:
        if self._on_change is not None:
            await self._on_change(keys, stored)

    async def _refresh(self, _request: None) -> NodeKeys:
        async with self._read_lock:  # A slow read must not undo a later one.
            rotation = await read_rotation(self._control, self.keys.store_key)
            is_new = rotation != self._rotation
            self._adopt(rotation)
        if rotation is not None and is_new:
            await asyncio.gather(
                self._report_change(self.keys, rotation.pair),
                asyncio.to_thread(self._update_files, (), force=True),
            )
        elif not self._directories.are_asleep():
            with suppress(TimeoutError):
                async with asyncio.timeout(_FILES_S):
                    await asyncio.to_thread(self._update_files, ())
        return self._local()

    def _adopt(self, rotation: Rotation | None) -> None:
        if rotation is not None:
            self._rotation = rotation
            self._stored = rotation.pair
            self.keys = rotation.apply(self.keys)

    def _local(self) -> NodeKeys:
        problems = copy_problems(self._copies, self._stored, self._rotation)
        if self._rotation and self._copies and not any(copy.pair for copy in self._copies):
            problems.append(_NOT_SAVED)
        if self._is_revoked(self._configured):
            problems.append(_REVOKED_SETTINGS)
        pairs = {self.keys.pair, self._stored, *(copy.pair for copy in self._copies)}
        return NodeKeys(tuple(pair_fingerprint(pair) for pair in pairs if pair), tuple(problems))

    def _is_revoked(self, pair: KeyPair | None) -> bool:
        return pair is not None and self._rotation is not None and self._rotation.has_revoked(pair)

    def _update_files(self, holders: Collection[Path], *, force: bool = False) -> None:
        """Replace revoked copies, and create the missing ones in `holders`. With `force`, replace all that differ. Blocks.

        While an earlier call waits for a drive, this one gives up, so that threads do not pile up behind it.
        """
        if not self._file_lock.acquire(timeout=timeouts.current.survey_s):
            return
        try:
            copies = read_key_copies(self._directories.in_service())
            self._copies = [self._updated(copy, holders, force=force) for copy in copies]
        finally:
            self._file_lock.release()

    def _updated(self, copy: KeyCopy, holders: Collection[Path], *, force: bool) -> KeyCopy:
        stored = self._stored
        if stored is None or copy.pair == stored or self._directories.is_read_only:
            return copy
        is_wanted = copy.is_missing and copy.file.parent in holders
        if not (force or is_wanted or self._is_revoked(copy.pair)):
            return copy
        written = write_key_copy(copy, stored)
        if written.pair == stored:
            was = "missing" if copy.is_missing else "outdated"
            _log.info("root_keys_written", file=str(copy.file), cause=f"the file was {was}")
        return written
