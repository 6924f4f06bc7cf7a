"""Control-store recovery: rebuilds etcd from the newest mirror, because every acknowledged change is in the mirror of some node.

    1. the called node claims all others                   so that only one node rebuilds; each silent node must be named
    2. every node sets its old etcd data aside             from now on, no change is acknowledged
    3. the newest mirror is read                           changes have one order, so it contains all other mirrors
    4. the called node starts a single-member etcd
    5. all items are written, the cluster ID last          until then, no node replaces its mirror
    6. the other nodes join                                one by one, as learners

An interrupted recovery can be repeated: a new etcd without the cluster ID is filled again. An external etcd is filled only if it
is empty. `cluster_recovery` runs this as its first step, and `etcd_rebuild` without an operator.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from time import monotonic
from typing import Final, NamedTuple

import msgspec
import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.mirror_messages import Position
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.store import EtcdControlStore
from objstore.cluster.peers.peer import Peer
from objstore.membership.control.backup import (
    RESTORED_KEY,
    SavedControl,
    decode_saved,
    encode_saved,
    recovered_content,
)
from objstore.membership.control.directory import ControlDirectory
from objstore.model.errors import InvalidArgument, ObjstoreError, Unavailable
from objstore.model.instant import Clock
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.tasks import gather

__all__ = [
    "EXPORT",
    "PLAN_REBUILD",
    "RECOVER",
    "Piece",
    "Recovered",
    "Recovery",
    "RecoveryRequest",
    "RecoveryState",
    "Seat",
    "fetch_saved",
    "is_named",
    "judge",
]

_PIECE_BYTES: Final = 512 * 1024
_EXPORTS_MAX: Final = 4
_FOUNDING_S: Final = 120.0
_CLAIM_S: Final = 2 * _FOUNDING_S
_LOOK_S: Final = 0.2
_AT_ONCE: Final = 64

_log = structlog.get_logger("objstore.cluster")


class RecoveryRequest(msgspec.Struct, frozen=True):
    """A request for one piece of an export."""

    token: str = ""
    """Identifies an export in progress; empty to start one."""
    offset: int = 0
    is_own: bool = False
    """Export the node's mirror, even if etcd is available."""


class Piece(msgspec.Struct, frozen=True):
    """One piece of an encoded `SavedControl`."""

    token: str
    size_bytes: int
    data: bytes
    is_own: bool
    """The export is the node's mirror, not a dump of etcd."""


class RecoveryState(msgspec.Struct, frozen=True, kw_only=True):
    """The position of a node's mirror."""

    address: str
    cluster: str = ""
    """Empty if the mirror is blank."""
    revision: int = 0
    has_etcd: bool = False
    """Its etcd member has data that the installed version can open, and is at the address that the other members expect."""


class Recovered(msgspec.Struct, frozen=True, kw_only=True):
    """The result of rebuilding etcd."""

    source: str
    """The node whose mirror was used."""
    items: int
    not_heard: tuple[str, ...]
    """Nodes that are lost or have a blank mirror. Changes that only they received are missing."""
    backup_at: int = 0
    """If the mirror was restored from a backup, its time in ms. Later changes are missing."""


EXPORT: Final = Method[RecoveryRequest, Piece]("control.export", 10.0)
"""Returns a piece of a backup of etcd, or of the node's mirror."""
STANDING: Final = Method[None, RecoveryState]("control.standing", 10.0)
BEGIN_ANEW: Final = Method[None, None]("control.begin_anew", 10.0)
"""Sets the data of the node's etcd member aside. The member then waits for `JOIN`."""
JOIN: Final = Method[None, None]("control.join", 10.0)
"""Lets the node's etcd member join the new etcd cluster."""
CLAIM: Final = Method[tuple[str, bool], bool]("control.claim", 10.0)
"""Reserves the called node for the rebuild of the node at an address, or with False releases it. Returns whether it is free."""
RECOVER: Final = Method[list[str], Recovered]("control.recover", 900.0)
"""Rebuilds etcd. The request lists the nodes that are permanently lost."""
PLAN_REBUILD: Final = Method[list[str], Recovered | None]("recovery.plan_etcd", 120.0)
"""Returns what `RECOVER` would return, or None if etcd serves the cluster. Changes nothing."""


async def fetch_saved(node: Client, *, is_own: bool) -> tuple[bytes, bool]:
    """Download a node's mirror or a dump of etcd. Return the encoded export, and whether it is the mirror."""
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
) -> None:
    """Raise `InvalidArgument` if a rebuild would needlessly risk changes. Pure."""
    known = {*silent, *(each.address for each in states)}
    if strange := sorted(name for name in lost if not any(is_named(each, name) for each in known)):
        raise InvalidArgument(
            f"{_listed(strange)} is not a node of this cluster, which has {', '.join(sorted(known))}"
        )
    if wrong := [each.address for each in states if any(is_named(each.address, n) for n in lost)]:
        raise InvalidArgument(f"{_listed(wrong)} responds, so it is not lost: omit its --without")
    if missing := sorted(s for s in silent if not any(is_named(s, name) for name in lost)):
        raise InvalidArgument(
            f"no response from {_listed(missing)}, which may have changes that the other nodes lack. Start it, "
            f"or if it is permanently lost, add {' '.join(f'--without {each}' for each in missing)}"
        )
    whole = [each.address for each in states if each.has_etcd]
    if 2 * len(whole) > members_count:
        raise InvalidArgument(
            f"the etcd members on {_listed(whole)} have their data and form a majority. Their logs show why they do not serve. "
            "If the data is damaged, stop these nodes, move cluster/etcd out of their directories, and start them"
        )
    clusters = sorted({each.cluster for each in states if each.cluster})
    if not clusters:
        raise InvalidArgument(
            "no node has a copy of the control store. Stop the nodes, "
            "run `objstore-node cluster control-store load FILE DIR` on one, "
            "and start them again"
        )
    if len(clusters) > 1:
        raise InvalidArgument(
            f"the nodes belong to several clusters, {_listed(clusters)}: correct --join"
        )


def is_named(address: str, name: str) -> bool:
    """Return whether an operator's `name` is this address, with or without the port."""
    return name in {address, address.rpartition(":")[0]}


def _listed(names: Sequence[str]) -> str:
    return " and ".join(names)


class Seat(NamedTuple):
    """This node's address and its etcd membership."""

    address: str
    etcd: Callable[[Path], MemberFiles] | None
    """Returns the member's files in a folder. None if this node runs no etcd member."""
    members_count: Callable[[], Awaitable[int]]
    """Returns the number of etcd members, including offline ones."""
    has_wrong_version: Callable[[], bool] = bool
    """Returns whether the installed etcd may not open the member's data."""


class _Plan(NamedTuple):
    result: Recovered
    cluster: str
    content: Mapping[str, bytes]
    silent: Collection[str]
    has_begun: bool
    """An empty or partly filled etcd is already running."""


class Recovery:
    """The RPC handlers with which a node exports its mirror and takes part in rebuilding etcd."""

    def __init__(
        self,
        home: ControlDirectory,
        source: EtcdControlStore,
        peers: Sequence[Peer],
        clock: Clock,
        seat: Seat,
    ) -> None:
        """`source` is the etcd that the mirror follows."""
        self._home = home
        self._source = source
        self._peers = peers
        self._clock = clock
        self._address = seat.address
        self._local_etcd = seat.etcd
        self._members_count = seat.members_count
        self._has_wrong_version = seat.has_wrong_version
        self._exports: dict[str, tuple[bytes, bool]] = {}
        self._recovering = asyncio.Lock()
        self._claimant, self._claimed_at_s = "", 0.0

    @property
    def is_claimed(self) -> bool:
        """Whether some node is rebuilding etcd. A claim ends when its node disconnects."""
        running = {self._address, *(peer.address for peer in self._peers if peer.is_connected)}
        return self._claimant in running and monotonic() < self._claimed_at_s + _CLAIM_S

    def register(self, router: Router) -> None:
        router.register(EXPORT, self._export)
        router.register(STANDING, lambda _: self._standing())
        router.register(BEGIN_ANEW, self._begin_anew)
        router.register(CLAIM, self._claim)
        router.register(JOIN, self._join)
        router.register(RECOVER, self._recover)
        router.register(PLAN_REBUILD, self._dry_run)

    # --- RPC handlers

    async def _export(self, request: RecoveryRequest) -> Piece:
        token = request.token
        if token not in self._exports:
            if token:
                raise Unavailable("the export has expired: repeat the command")
            token = os.urandom(8).hex()
            self._exports[token] = await self._read(is_own=request.is_own)
            if len(self._exports) > _EXPORTS_MAX:
                del self._exports[next(iter(self._exports))]
        data, is_own = self._exports[token]
        part = data[request.offset : request.offset + _PIECE_BYTES]
        return Piece(token, len(data), part, is_own)

    async def _read(self, *, is_own: bool) -> tuple[bytes, bool]:
        control = self._home.control
        is_own = is_own or not control.is_following  # etcd may have been rolled back.
        if not is_own:
            try:
                revision, items = await self._source.dump()
            except Unavailable:
                is_own = True
        if is_own:
            revision, items = await control.revision(), await control.list("")
        if not control.cluster:
            raise InvalidArgument("this node has not joined a cluster yet")
        return encode_saved(control.cluster, revision, self._clock.now(), items), is_own

    async def _standing(self) -> RecoveryState:
        control = self._home.control
        files, folder, has_etcd = self._local_etcd, self._home.member_folder, False
        if files is not None and folder is not None:
            with suppress(OSError):
                has_etcd = await asyncio.to_thread(files(folder).can_serve)
        return RecoveryState(
            address=self._address,
            cluster=control.cluster,
            revision=await control.revision(),
            has_etcd=has_etcd and not self._has_wrong_version(),
        )

    async def _claim(self, request: tuple[str, bool]) -> bool:
        claimant, is_wanted = request
        if self.is_claimed and self._claimant != claimant:
            return False
        self._claimant, self._claimed_at_s = claimant if is_wanted else "", monotonic()
        return True

    async def _begin_anew(self, _request: None) -> None:
        def set_aside(folder: Path) -> None:
            if self._local_etcd is not None:
                self._local_etcd(folder).set_aside()

        await self._home.begin_anew(set_aside, wait_s=_FOUNDING_S)
        self._source.forget_servers()

    async def _join(self, _request: None) -> None:
        self._home.control.on_wrong_etcd()
        self._home.control.reconnect()
        self._home.join()

    # --- the called node

    async def _dry_run(self, lost: list[str]) -> Recovered | None:
        await self._await_rebuild()
        keys = await self._etcd_keys()
        if await self._await_rebuild():
            keys = await self._etcd_keys()
        plan = await self._plan(lost, keys)
        return None if plan is None else plan.result

    async def _await_rebuild(self) -> bool:
        """Wait for a rebuild that some node has begun. Return whether there was one."""
        was_claimed = self.is_claimed
        while self.is_claimed:  # noqa: ASYNC110 - a claim also expires
            await asyncio.sleep(_LOOK_S)
        return was_claimed

    async def _recover(self, lost: list[str]) -> Recovered:
        """Rebuild etcd. Raises `InvalidArgument` before any change, and `Unavailable` if it must be repeated."""
        if self._recovering.locked() and not self._home.control.is_rebuilt_if_lost:
            raise InvalidArgument("a recovery is already in progress")
        while True:
            async with self._claiming(lost) as is_claimed:
                if is_claimed:
                    if (plan := await self._plan(lost, await self._etcd_keys())) is not None:
                        return await self._carry_out(plan)
                    if (
                        self._home.control.is_rebuilt_if_lost
                    ):  # The nodes have done it since the command's plan.
                        return Recovered(source="", items=0, not_heard=())
                    raise InvalidArgument("etcd serves the cluster: there is nothing to recover")
            await asyncio.sleep(_LOOK_S)

    async def rebuild(self, silent: Collection[str]) -> None:
        """Rebuild an etcd that `etcd_rebuild` has found lost, unless another node does. Raises `ObjstoreError`."""
        recoveries = self._home.control.position.recoveries
        async with self._claiming(silent) as is_claimed:
            known = [Position.of(peer.control_position).recoveries for peer in self._peers]
            if not is_claimed or max([self._home.control.position.recoveries, *known]) > recoveries:
                return
            keys = await self._etcd_keys() if self._home.control.finds_etcd_empty else None
            plan = await self._plan(silent, keys, is_due=True)
            # Only an operator may accept the loss of the changes since a backup.
            if plan is not None and not plan.result.backup_at:
                await self._carry_out(plan)

    @asynccontextmanager
    async def _claiming(self, lost: Collection[str]) -> AsyncIterator[bool]:
        """Reserve all nodes that are not `lost`, and yield whether that succeeded. The fixed order prevents a livelock."""
        peers = {p.address: p for p in self._peers if p.is_connected and p.address not in lost}

        async def ask(address: str, *, is_wanted: bool) -> bool:
            request = self._address, is_wanted
            if address == self._address:
                return await self._claim(request)
            try:
                return await CLAIM.call(peers[address], request)
            except ObjstoreError as error:
                if is_wanted and not is_unknown_method(error):
                    raise
            return True

        async with self._recovering, AsyncExitStack() as stack:
            is_claimed = True
            for address in sorted([self._address, *peers]):
                stack.push_async_callback(ask, address, is_wanted=False)
                if not (is_claimed := await ask(address, is_wanted=True)):
                    break
            yield is_claimed

    async def _carry_out(self, plan: _Plan) -> Recovered:
        _log.warning(
            "control_store_begins_anew", source=plan.result.source, items=plan.result.items
        )
        peers = [peer for peer in self._peers if peer.address not in plan.silent]
        try:
            if not plan.has_begun:
                await gather([self._begin_anew(None), *(BEGIN_ANEW.call(p, None) for p in peers)])
                # A change may have been acknowledged since the plan was made.
                plan = await self._plan(plan.silent, None, is_due=True) or plan
                await self._found(int(plan.content[RECOVERIES_KEY]))
            await self._fill(plan.cluster, plan.content)
        except TimeoutError as error:
            raise Unavailable("the new etcd has no majority yet") from error
        await self._join(None)
        await JOIN.broadcast(peers, None)  # A node that misses this joins after a timeout.
        return plan.result

    async def _plan(
        self, lost: Collection[str], keys: set[str] | None, *, is_due: bool = False
    ) -> _Plan | None:
        """Choose the mirror to rebuild from. Return None if etcd, which has these `keys`, serves the cluster."""
        if keys is not None and CLUSTER_KEY in keys:
            return None
        if keys and RECOVERIES_KEY not in keys:
            raise InvalidArgument(
                f"etcd has {len(keys)} unrelated items under the cluster's prefix, such as {min(keys)}: remove them, or "
                "give the cluster its own prefix in --control"
            )
        has_begun = keys is not None
        states, silent = await self._collect_states()
        if self._local_etcd is not None and self._home.member_folder is None:
            raise InvalidArgument(
                "this node has no working drive for etcd: run the command on another node"
            )
        if (
            has_begun or is_due
        ):  # The members' data belongs to the new etcd, or has been judged already.
            states = [msgspec.structs.replace(each, has_etcd=False) for each in states]
        judge(states, silent, lost, members_count=await self._members_count())
        newest = self._newest(states)
        saved = await self._fetch(newest.address)
        content = recovered_content(saved.content)
        blank = [each.address for each in states if not each.cluster]
        result = Recovered(
            source=newest.address,
            items=len(content),
            not_heard=tuple(sorted([*silent, *blank])),
            backup_at=int(saved.content.get(RESTORED_KEY, b"0")),
        )
        return _Plan(result, saved.cluster, content, silent, has_begun)

    def _newest(self, states: Sequence[RecoveryState]) -> RecoveryState:
        """A node that missed an earlier recovery may have a higher revision, so the generation ranks first."""
        local = self._home.control.position.generation  # Older releases report none.
        generations = {
            peer.address: Position.of(peer.control_position).generation
            for peer in self._peers
            if peer.control_position
        }
        return max(
            states, key=lambda s: (bool(s.cluster), generations.get(s.address, local), s.revision)
        )

    async def _etcd_keys(self) -> set[str] | None:
        """Return the keys in etcd, or None if it is unavailable."""
        try:
            _, items = await self._source.dump()
        except Unavailable:
            return None
        return {item.key for item in items}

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
        """Start a new etcd cluster on this node, and wait until it serves requests."""
        if (files := self._local_etcd) is not None:
            await self._home.begin_anew(lambda folder: files(folder).bootstrap_alone(recoveries))
        self._source.forget_servers()
        async with asyncio.timeout(_FOUNDING_S):
            while not await self._serves():  # noqa: ASYNC110 - etcd can only be polled
                await asyncio.sleep(_LOOK_S)

    async def _serves(self) -> bool:
        try:
            await self._source.revision()
        except Unavailable:
            return False
        return True

    async def _fill(self, cluster: str, content: Mapping[str, bytes]) -> None:
        """Write all items to the new etcd, the cluster ID last."""
        source = RetryingControlStore(self._source)
        keys = list(content)
        for start in range(0, len(keys), _AT_ONCE):
            part = keys[start : start + _AT_ONCE]
            async with asyncio.timeout(_FOUNDING_S):
                await asyncio.gather(*(source.put(key, content[key]) for key in part))
        await source.put(CLUSTER_KEY, cluster.encode("ascii"), expected_revision=0)
        name = await source.get(CLUSTER_KEY)
        if name is None or name.value.decode() != cluster:
            raise Unavailable(
                "a node with empty directories has created another cluster in the meantime. Stop all nodes, move "
                "cluster/etcd out of their directories, and start only the nodes that have data"
            )
