"""Control-store recovery: rebuilds etcd from the newest mirror, because every acknowledged change is in the mirror of some node.

    all nodes of the list tell how far their copies are      one that is silent has to be given up by name
    the newest copy is read                                  it has all that the others have: there is one order of changes
    the node that was asked founds an etcd of its own        what is left of the old one is set aside, on all nodes
    everything is written, the id of the cluster last        until then no node gives up its copy for it
    the other nodes join                                     not before: each takes the majority away for a moment

What is cut off is gone on with by the next try: a new etcd without the id is filled again. One of somebody else is only filled,
where it is empty.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

import msgspec
import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.etcd.store import EtcdControlStore
from objstore.membership.control_backup import (
    RESTORED_KEY,
    SavedControl,
    decode_saved,
    encode_saved,
    recovered_content,
)
from objstore.membership.control_directory import ControlDirectory
from objstore.model.errors import InvalidArgument, ObjstoreError, Unavailable
from objstore.model.instant import Clock
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = [
    "EXPORT",
    "RECOVER",
    "Piece",
    "Recovered",
    "Recovery",
    "RecoveryRequest",
    "RecoveryState",
    "Seat",
    "fetch_saved",
    "judge",
]

_PIECE_BYTES: Final = 512 * 1024
_EXPORTS_MAX: Final = 4
_FOUNDING_S: Final = 120.0
_LOOK_S: Final = 0.2
_AT_ONCE: Final = 64

_log = structlog.get_logger("objstore.cluster")


class RecoveryRequest(msgspec.Struct, frozen=True):
    """What somebody wants to have."""

    token: str = ""
    """Of what he has a part of already."""
    offset: int = 0
    is_own: bool = False
    """What this node knows, also where etcd knows more."""


class Piece(msgspec.Struct, frozen=True):
    """A part of the file that `saved` describes."""

    token: str
    size_bytes: int
    data: bytes
    is_own: bool
    """It is what one node knows: etcd does not answer."""


class RecoveryState(msgspec.Struct, frozen=True, kw_only=True):
    """How far the copy of a node is."""

    address: str
    cluster: str = ""
    """Empty where it has none."""
    revision: int = 0
    has_etcd: bool = False
    """Its member of etcd has data, and the others look for it where it is."""


class Recovered(msgspec.Struct, frozen=True, kw_only=True):
    """What became of it."""

    source: str
    """Whose copy was taken."""
    items: int
    not_heard: tuple[str, ...]
    """Nodes that were given up, or have lost their copies: what only they had heard of is not known."""
    backup_at: int = 0
    """The copy was made from a backup of this time, in ms; what came later is not known. 0 for none."""


EXPORT: Final = Method[RecoveryRequest, Piece]("control.export", 10.0)
"""Returns a piece of a backup of etcd, or of the node's mirror."""
STANDING: Final = Method[None, RecoveryState]("control.standing", 10.0)
BEGIN_ANEW: Final = Method[None, None]("control.begin_anew", 10.0)
"""Sets the data of the node's etcd member aside. The member then waits for `JOIN`."""
JOIN: Final = Method[None, None]("control.join", 10.0)
"""Lets the node's etcd member join the new etcd cluster."""
RECOVER: Final = Method[list[str], Recovered]("control.recover", 900.0)
"""Runs the recovery. The request lists the nodes that are permanently lost."""


async def fetch_saved(node: Client, *, is_own: bool) -> tuple[bytes, bool]:
    """Return what a node knows, or etcd, as the bytes of a file, and whether it is what that node knows."""
    data, request = bytearray(), RecoveryRequest(is_own=is_own)
    while True:
        piece = await EXPORT.call(node, request)
        data += piece.data
        if len(data) >= piece.size_bytes:
            return bytes(data), piece.is_own
        request = RecoveryRequest(piece.token, len(data))


def judge(
    states: Sequence[RecoveryState],
    silent: Collection[str],
    lost: Collection[str],
    *,
    members_count: int,
) -> RecoveryState:
    """Return whose copy to begin with; raise `InvalidArgument` where something is known, or can be, that would be lost. Pure."""
    known = {*silent, *(each.address for each in states)}
    if strange := sorted(name for name in lost if not any(_is_named(each, name) for each in known)):
        raise InvalidArgument(
            f"{_listed(strange)} is no node of the list: {', '.join(sorted(known))}"
        )
    if wrong := [each.address for each in states if any(_is_named(each.address, n) for n in lost)]:
        raise InvalidArgument(f"{_listed(wrong)} answers: take it out of --without")
    if missing := sorted(s for s in silent if not any(_is_named(s, name) for name in lost)):
        raise InvalidArgument(
            f"no answer from {_listed(missing)}, who may know changes that no other node has heard of: start what there is; "
            f"what is lost for good is named so: {' '.join(f'--without {each}' for each in missing)}"
        )
    whole = [each.address for each in states if each.has_etcd]
    if 2 * len(whole) > members_count:
        raise InvalidArgument(
            f"the etcd of {_listed(whole)} has its data, and that is a majority: look into the logs why it does not serve; "
            "where it is damaged, end these nodes, remove cluster/etcd from their first directories, and start them"
        )
    clusters = sorted({each.cluster for each in states if each.cluster})
    if not clusters:
        raise InvalidArgument(
            "no node knows a cluster: end them, `objstore-node cluster restore FILE DIR` on one, and start them again"
        )
    if len(clusters) > 1:
        raise InvalidArgument(
            f"the nodes know several clusters, {_listed(clusters)}: each has a list of its own"
        )
    return max(states, key=lambda each: (bool(each.cluster), each.revision))


def _is_named(address: str, name: str) -> bool:
    """Tell whether somebody means a node: by its address, or that without the port."""
    return name in {address, address.rpartition(":")[0]}


def _listed(names: Sequence[str]) -> str:
    return " and ".join(names)


class LocalEtcd(Protocol):
    """What is on the disk of an etcd that a node looks after; all of it blocks."""

    def can_serve(self) -> bool:
        """Tell whether it has data, and the others find it."""
        ...

    def set_aside(self) -> None:
        """Begin with nothing; what is there stays for somebody to look at."""
        ...

    def found_alone(self, recoveries: int) -> None:
        """Let it be the only member of a new cluster of etcd, which others join."""
        ...


class Seat(NamedTuple):
    """A node among those that run etcd."""

    address: str
    etcd: LocalEtcd | None
    """None where it runs none."""
    members_count: int
    """How many members are wanted."""


class Recovery:
    """One node's part."""

    def __init__(
        self,
        home: ControlDirectory,
        source: EtcdControlStore,
        peers: Sequence[RemoteNode],
        clock: Clock,
        seat: Seat,
    ) -> None:
        """Make it; `source` is what the control store follows."""
        self._home = home
        self._source = source
        self._peers = peers
        self._clock = clock
        self._address = seat.address
        self._local_etcd = seat.etcd
        self._members_count = seat.members_count
        self._exports: dict[str, tuple[bytes, bool]] = {}
        self._recovering = asyncio.Lock()

    def register(self, router: Router) -> None:
        router.register(EXPORT, self._export)
        router.register(STANDING, lambda _: self._standing())
        router.register(BEGIN_ANEW, self._begin_anew)
        router.register(JOIN, self._join)
        router.register(RECOVER, self._recover)

    # --- RPC handlers

    async def _export(self, request: RecoveryRequest) -> Piece:
        token = request.token
        if token not in self._exports:
            if token:
                raise Unavailable("the node has forgotten what it was telling: ask again")
            token = os.urandom(8).hex()
            self._exports[token] = await self._read(is_own=request.is_own)
            if len(self._exports) > _EXPORTS_MAX:
                del self._exports[next(iter(self._exports))]
        data, is_own = self._exports[token]
        part = data[request.offset : request.offset + _PIECE_BYTES]
        return Piece(token, len(data), part, is_own)

    async def _read(self, *, is_own: bool) -> tuple[bytes, bool]:
        control = self._home.control
        if not is_own:
            try:
                revision, items = await self._source.snapshot()
            except Unavailable:
                is_own = True
        if is_own:
            revision, items = await control.revision(), await control.list("")
        if not control.cluster:
            raise InvalidArgument("this node knows no cluster yet")
        return encode_saved(control.cluster, revision, self._clock.now(), items), is_own

    async def _standing(self) -> RecoveryState:
        control = self._home.control
        has_etcd = self._local_etcd is not None and await asyncio.to_thread(
            self._local_etcd.can_serve
        )
        return RecoveryState(
            address=self._address,
            cluster=control.cluster,
            revision=await control.revision(),
            has_etcd=has_etcd,
        )

    async def _begin_anew(self, _request: None) -> None:
        prepare = _nothing if self._local_etcd is None else self._local_etcd.set_aside
        await self._home.begin_anew(prepare, wait_s=_FOUNDING_S)
        self._source.forget_servers()

    async def _join(self, _request: None) -> None:
        self._home.join()

    # --- the node that is asked to do it

    async def _recover(self, lost: list[str]) -> Recovered:
        if self._recovering.locked():
            raise InvalidArgument("it is under way")
        async with self._recovering:
            try:
                return await self.recover(lost)
            except TimeoutError as error:
                raise Unavailable("the new etcd has no majority yet: try again") from error

    async def recover(self, lost: Collection[str]) -> Recovered:
        """Do all of it. Raises `InvalidArgument`, and `Unavailable` where it has to be tried again."""
        has_begun = await self._has_begun()
        states, silent = await self._collect_states()
        if has_begun:  # what members have is of the new one
            states = [msgspec.structs.replace(each, has_etcd=False) for each in states]
        newest = judge(states, silent, lost, members_count=self._members_count)
        saved = await self._fetch(newest.address)
        _log.warning("control_store_begins_anew", source=newest.address, items=len(saved.items))
        content = recovered_content(saved.content)
        if not has_begun:
            for peer in self._peers:
                if peer.address not in silent:
                    await BEGIN_ANEW.call(peer, None)
            await self._found(int(content[RECOVERIES_KEY]))
        await self._fill(saved.cluster, content)
        for peer in self._peers:
            with suppress(ObjstoreError):  # then it joins a little later
                await JOIN.call(peer, None)
        blank = [each.address for each in states if not each.cluster]
        return Recovered(
            source=newest.address,
            items=len(content),
            not_heard=tuple(sorted([*silent, *blank])),
            backup_at=int(saved.content.get(RESTORED_KEY, b"0")),
        )

    async def _has_begun(self) -> bool:
        """Tell whether an etcd was begun anew and is not complete; raise `InvalidArgument` where there is another one."""
        try:
            _, items = await self._source.snapshot()
        except Unavailable:
            return False
        keys = {item.key for item in items}
        if CLUSTER_KEY in keys:
            raise InvalidArgument(
                "etcd answers, and knows the cluster: there is nothing to recover"
            )
        if keys and RECOVERIES_KEY not in keys:
            raise InvalidArgument(
                f"etcd has {len(keys)} items where the cluster is to begin anew, as {min(keys)}: remove them, or "
                "give the cluster a prefix of its own in --control"
            )
        return True

    async def _collect_states(self) -> tuple[list[RecoveryState], set[str]]:
        """Return the states of the nodes that respond, and the addresses of the others."""
        responses, errors = await STANDING.broadcast(self._peers, None)
        return [await self._standing(), *responses.values()], {peer.address for peer in errors}

    async def _fetch(self, address: str) -> SavedControl:
        if address == self._address:
            return decode_saved((await self._read(is_own=True))[0])
        peer = next(peer for peer in self._peers if peer.address == address)
        return decode_saved((await fetch_saved(peer, is_own=True))[0])

    async def _found(self, recoveries: int) -> None:
        """Begin an etcd on this node, and return when it serves."""
        if self._local_etcd is not None:
            local_etcd = self._local_etcd
            await self._home.begin_anew(lambda: local_etcd.found_alone(recoveries))
        self._source.forget_servers()
        async with asyncio.timeout(_FOUNDING_S):
            while not await self._serves():  # noqa: ASYNC110 - nobody tells
                await asyncio.sleep(_LOOK_S)

    async def _serves(self) -> bool:
        try:
            await self._source.revision()
        except Unavailable:
            return False
        return True

    async def _fill(self, cluster: str, content: Mapping[str, bytes]) -> None:
        """Write everything, and the name at the end."""
        source = RetryingControlStore(self._source)
        keys = list(content)
        for start in range(0, len(keys), _AT_ONCE):
            part = keys[start : start + _AT_ONCE]
            async with asyncio.timeout(_FOUNDING_S):
                await asyncio.gather(*(source.put(key, content[key]) for key in part))
        await source.put(CLUSTER_KEY, cluster.encode("ascii"), expected_revision=0)
        name = await source.get(CLUSTER_KEY)
        if name is None or name.value.decode() != cluster:
            raise InvalidArgument(
                "a blank node has founded another cluster meanwhile: end all nodes, remove cluster/etcd from their first "
                "directories, start the others first, and try again"
            )


def _nothing() -> None:
    """Prepare nothing."""
