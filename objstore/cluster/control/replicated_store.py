"""The control store of a standalone node with a replicated catalog, kept on up to five of them by one process.

Guarantees
    * A write is committed and acknowledged when a majority of the replicas has it on stable storage. Reads come from memory and
      see only committed writes. Losing a minority of the drives loses no data and delays no request.
    * Startup needs a majority of the last membership. The replica with the highest (term, revision) wins and is copied to the
      others. The term is then incremented on a majority before any other write, so histories cannot diverge.
    * An empty replica never counts toward a quorum, because it may have lost acknowledged writes. It first receives a dump,
      and then becomes a member by joint consensus: the change needs a majority of both the old and the new members.
    * Writes are rejected while a majority is offline, and resume when it returns. If the majority is lost during a write, the
      outcome is unknown: the store calls `on_fatal`, and the next start decides.
    * If a majority of the drives is full, a write raises `StorageFull`. Replicas that stored the rejected write are overwritten
      with a dump, and the term is incremented before the next write. So a rejected write can reappear only if no later write
      was committed.

Drive locks exclude other processes. The state is small (bucket records, rings), so all of it is held in memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, Self

import apsw
import msgspec

from objstore.cluster.control.replica import MEMBERS_KEY, TERM_KEY, ControlReplica, ControlState
from objstore.cluster.control.store import Change, Item, check_value
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import (
    DriveUnavailable,
    HistoryForgotten,
    ObjstoreError,
    QuorumNotReached,
    StorageFull,
)
from objstore.operating_system.hung_directories import attempt
from objstore.runtime import timeouts
from objstore.sqlite.full_errors import FullAtSyncError

__all__ = ["REPLICAS_MAX", "ReplicatedControlStore"]

REPLICAS_MAX: Final = 5
REPLICAS_MIN: Final = 3
"""The minimum number of voting replicas. Only `confine` goes below it: voters that are offline keep their votes."""
_INTERNAL: Final = "control/"


class ReplicatedControlStore:
    """`ControlStore` on several replica files. Use it as an async context manager, which opens and closes them."""

    def __init__(self, paths: Mapping[str, Path], *, on_fatal: Callable[[Exception], None]) -> None:
        """`paths` maps each drive's name to its replica file. An odd number of the replicas is chosen to vote."""
        self._paths = dict(paths)
        self._on_fatal = on_fatal
        self._replicas: dict[str, ControlReplica] = {}
        self._groups: list[tuple[str, ...]] = []
        """The current voters and, during a membership change, the new voters. A write needs a majority in each group."""
        self._state = ControlState({}, [])
        self._writing = asyncio.Lock()
        self._changed = asyncio.Event()
        self._failure: Exception | None = None
        self._publish: Callable[[int], None] | None = None
        """Set by `publish_to`. None until then, and always on a node without worker processes."""
        self._needs_new_term = False
        """Whether a rejected write may survive on some replicas. If so, the next write first increments the term (as in Raft)."""
        self._avoided: Collection[str] = ()
        self._waiting_for_space: set[str] = set()
        """Replicas that stay out of service because their drives have no space for a new copy of the control store."""

    async def __aenter__(self) -> Self:
        try:
            await self._open()
        except BaseException:
            self._close()
            raise
        return self

    async def __aexit__(self, *_exception: object) -> None:
        async with self._writing:
            self._close()

    @property
    def members(self) -> tuple[str, ...]:
        """The names of the replicas that count toward the quorum."""
        return self._state.members

    @property
    def has_majority(self) -> bool:
        """Whether enough replicas are in service to commit a write."""
        return self._is_quorum({*filter(self._is_in_service, self._replicas)})

    def publish_to(self, publish: Callable[[int], None]) -> None:
        """Call `publish` with the current revision, and with each new one before its write is acknowledged."""
        self._publish = publish
        publish(self._state.revision)

    # --- ControlStore

    @property
    def generation(self) -> int:
        return self._state.revision if self._failure is None else 0

    async def revision(self) -> int:
        self._check_service()
        return self._state.revision

    async def get(self, key: str) -> Item | None:
        self._check_service()
        return self._state.items.get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        self._check_service()
        items = self._state.items
        keys = sorted(
            key
            for key in items
            if key.startswith(prefix) and key > after and not key.startswith(_INTERNAL)
        )
        return [items[key] for key in (keys[:limit] if limit else keys)]

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        check_value(value)
        return await asyncio.shield(self._put(key, value, expected_revision))

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        return await asyncio.shield(self._delete(key, expected_revision))

    async def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        revision = after_revision
        while True:
            self._check_service()
            changed, changes = self._changed, self._state.changes
            if changes and revision + 1 < changes[0].revision:
                raise HistoryForgotten(revision=revision)
            skipped = max(0, revision + 1 - changes[0].revision) if changes else 0
            for change in changes[skipped:]:
                revision = change.revision
                if change.key.startswith(prefix) and not change.key.startswith(_INTERNAL):
                    yield change
            if changed is self._changed:
                await changed.wait()

    # --- replica membership

    def was_full(self, name: str) -> bool:
        """Return whether the replica `name` ran out of disk space or its file is closed. If so, it needs a resync."""
        replica = self._replicas.get(name)
        return replica is None or replica.is_full or isinstance(replica.failure, FullAtSyncError)

    def lose(self, name: str) -> None:
        """Close a replica whose drive has gone offline. It stays a member, so the size of the quorum does not change."""
        self._waiting_for_space.discard(name)
        self._close_replica(name)

    def _close_replica(self, name: str) -> None:
        replica = self._replicas.pop(name, None)
        if replica is not None:
            replica.failure = replica.failure or DriveUnavailable(
                "its drive is offline", drive=name
            )
            replica.close()

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        """Bring a replica up to date and make it a voter, replacing the replica named `instead_of` or filling a vacancy.

        Raises `Unavailable` if the replica cannot be written or the membership change cannot be committed.
        """
        async with self._writing:
            self._check_service()
            if name not in self._replicas or self._replicas[name].failure is not None:
                if name in self._full():
                    self._waiting_for_space.add(name)
                await self._load_dump(name, path)
            self._waiting_for_space.discard(name)
            if instead_of != name:
                self.lose(instead_of)  # If it stayed open, it could get a vote again.
            members = tuple(name if m == instead_of else m for m in self.members)
            if name not in members:
                usable = (n for n in self._replicas if n not in self._avoided)
                members = _choose(members, _without_new_catalog_drives(usable, members))
            await self._set_members(members)

    async def avoid(self, names: Collection[str]) -> None:
        """Give the votes of these replicas to others, as far as there are any, and prefer catalog drives.

        Raises `Unavailable`.
        """
        async with self._writing:
            self._check_service()
            self._avoided = names
            usable = (n for n in self._replicas if n in self.members or self._is_in_service(n))
            await self._set_members(_choose(self.members, [n for n in usable if n not in names]))

    async def confine(self, name: str) -> None:
        """Make a replica the only voter, if it is in service. The others still get every write. Raises `Unavailable`."""
        async with self._writing:
            self._check_service()
            if self._is_in_service(name):
                await self._set_members((name,))

    async def _set_members(self, members: tuple[str, ...]) -> None:
        if set(members) != set(self.members):
            await self._raise_term_if_needed()
            await self._change_members(members)

    async def _load_dump(self, name: str, path: Path) -> None:
        """Overwrite a replica with the control store's current contents.

        If the replica ran out of disk space, reuse its open file, because reopening the file would need free space.
        """
        own = self._replicas.get(name)
        if own is not None and own.is_full:
            await own.replace(self._state.items, self._state.changes)
            return
        self._close_replica(name)
        replica = _open(name, path)
        try:
            await replica.replace(self._state.items, self._state.changes)
        except ObjstoreError:
            replica.close()
            raise
        self._replicas[name] = replica

    # --- opening

    async def _open(self) -> None:
        found: dict[str, ControlState] = {}
        full: list[BaseException] = []
        for name, path in self._paths.items():
            try:
                replica = self._replicas[name] = _open(name, path)
                found[name] = replica.load()
            except (ObjstoreError, apsw.Error) as error:
                if isinstance(error.__cause__, apsw.FullError):
                    full.append(error.__cause__)
                self.lose(name)
        if 2 * len(full) > len(self._paths):
            raise StorageFull(str(full[0]))
        best = max(found.values(), key=lambda state: state.rank, default=ControlState({}, []))
        members = best.members or tuple(n for n, s in found.items() if s is best and s.changes)
        usable = [name for name in members if name in found and found[name].changes]
        if members and len(usable) * 2 <= len(members):
            raise QuorumNotReached(
                "too few of the control store's drives are available for a quorum",
                found=len(usable),
                members=len(members),
            )
        self._state = best
        if not self._replicas:
            raise QuorumNotReached("no control store replica can be opened")
        behind = [n for n, state in found.items() if state.rank != best.rank or n not in members]
        for name in behind:
            await self._catch_up(name)
        opened = (name for name in found if name in self._replicas)
        chosen = _choose(members, _without_new_catalog_drives(opened, members))
        self._groups = [group for group in (members, chosen) if group]
        await self._raise_term()
        await self._change_members(chosen)

    async def _catch_up(self, name: str) -> None:
        try:
            async with asyncio.timeout(timeouts.current.hung_s):
                await self._replicas[name].replace(self._state.items, self._state.changes)
        except (ObjstoreError, TimeoutError):
            self.lose(name)

    async def _change_members(self, members: tuple[str, ...]) -> None:
        """Commit a new membership, which needs a majority of both the old and the new members."""
        self._groups = [group for group in (self.members, members) if group]
        try:
            await self._write(MEMBERS_KEY, msgspec.json.encode(members))
        except (StorageFull, DriveUnavailable):
            self._groups = [self.members]
            raise
        self._groups = [members]

    # --- writing

    async def _put(self, key: str, value: bytes, expected_revision: int | None) -> int | None:
        async with self._writing:
            self._check_service()
            if not self._is_expected(key, expected_revision):
                return None
            await self._raise_term_if_needed()
            return await self._write(key, value)

    async def _delete(self, key: str, expected_revision: int | None) -> bool:
        async with self._writing:
            self._check_service()
            if key not in self._state.items or not self._is_expected(key, expected_revision):
                return False
            await self._raise_term_if_needed()
            await self._write(key, None)
            return True

    def _is_expected(self, key: str, expected_revision: int | None) -> bool:
        item = self._state.items.get(key)
        found = 0 if item is None else item.revision
        return expected_revision is None or found == expected_revision

    async def _raise_term_if_needed(self) -> None:
        if self._needs_new_term:
            await self._raise_term()

    async def _raise_term(self) -> None:
        await self._write(TERM_KEY, str(self._state.rank[0] + 1).encode())
        self._needs_new_term = False

    async def _write(self, key: str, value: bytes | None) -> int:
        """Send a change to all replicas, and return its revision once it is committed. Raises `StorageFull`."""
        self._require_quorum()
        change = Change(key, value, self._state.revision + 1)
        waiting: dict[asyncio.Future[None], str] = {
            replica.append(change): name for name, replica in self._replicas.items()
        }
        stored: set[str] = set()
        while waiting and not self._is_quorum(stored):
            done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            for future in done:
                name = waiting.pop(future)
                if future.exception() is None:
                    stored.add(name)
        if not self._is_quorum(stored) and self._is_quorum(stored | self._full()):
            self._abort_change()
        if not self._is_quorum(stored):
            self._fail(QuorumNotReached("too few control store replicas accepted the change"))
        self._state.apply(change)
        if self._publish is not None:
            self._publish(change.revision)
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
        return change.revision

    def _full(self) -> set[str]:
        full = {name for name, replica in self._replicas.items() if replica.is_full}
        return full | {name for name in self._waiting_for_space if not self._is_in_service(name)}

    def _is_in_service(self, name: str) -> bool:
        replica = self._replicas.get(name)
        return replica is not None and replica.failure is None

    def _require_quorum(self) -> None:
        """Reject a write early if it cannot reach a quorum, so that it leaves no trace on any replica."""
        if self.has_majority:
            return
        if self._is_quorum({*filter(self._is_in_service, self._replicas), *self._full()}):
            raise StorageFull("the drives of the control store are full")
        raise DriveUnavailable("too few control store replicas are writable")

    def _abort_change(self) -> None:
        """Raise `StorageFull` for a write that missed its quorum because drives were full.

        Any replica may have stored the rejected write, so all replicas go out of service until they are resynced from memory.
        """
        self._needs_new_term = True
        for replica in self._replicas.values():
            replica.failure = replica.failure or apsw.FullError(
                "other replicas had no free space for a change"
            )
        raise StorageFull("the drives of the control store are full")

    def _is_quorum(self, stored: Collection[str]) -> bool:
        return all(sum(name in stored for name in group) * 2 > len(group) for group in self._groups)

    def _fail(self, failure: ObjstoreError) -> None:
        self._failure = failure
        self._changed.set()
        self._on_fatal(failure)
        raise failure

    def _check_service(self) -> None:
        if self._failure is not None:
            raise DriveUnavailable("the control store is out of service")

    def _close(self) -> None:
        for replica in self._replicas.values():
            replica.close()
        self._replicas.clear()


def _open(name: str, path: Path) -> ControlReplica:
    try:
        return attempt(path, lambda: ControlReplica(name, path), ControlReplica.close)
    except (apsw.Error, TimeoutError) as error:
        raise DriveUnavailable(
            "a control store replica cannot be opened", drive=name, reason=str(error)
        ) from error


def _without_new_catalog_drives(names: Iterable[str], members: Collection[str]) -> list[str]:
    """Only `avoid` gives a catalog drive a new vote, because its caller knows which ones are retired or share a device."""
    names = list(names)
    return [name for name in names if name in members or not is_catalog_drive(name)] or names


def _choose(members: Sequence[str], usable: Sequence[str]) -> tuple[str, ...]:
    """Choose the replicas that count toward the quorum: an odd number, preferring catalog drives and then the current members.

    Once there are three members, the count never drops below three. If too few replicas are usable, an offline one remains a
    member, so that any two of the three still form a quorum.
    """
    ordered = [name for name in members if name in usable]
    ordered += [name for name in usable if name not in ordered]
    ordered.sort(key=is_catalog_drive, reverse=True)
    count = min(REPLICAS_MAX, len(ordered))
    count = max(count if count % 2 else count - 1, min(len(members), REPLICAS_MIN))
    ordered += [name for name in members if name not in ordered]
    return tuple(ordered[:count])
