"""Control-store recovery: rebuilds etcd from the newest mirror, because every acknowledged change is in the mirror of some node.

    1. the called node claims all others                   so that only one node rebuilds; each silent node must be named
    2. every node raises its fence, on all of its drives   it never uses the old etcd again, and its mirror stops changing
    3. the newest mirror is read                           changes have one order, so it contains all other mirrors
    4. the called node starts a single-member etcd
    5. all items are written, the cluster ID last          until then, no node replaces its mirror
    6. the other nodes join                                one by one, as learners

An interrupted rebuild is repeated from the start, under a higher number. An external etcd is filled only if it is empty or partly
filled. `cluster recover` runs this as its first step, and `auto_rebuild` without an operator.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from time import monotonic
from typing import Final, NamedTuple

import msgspec
import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.keys import EXPELLED, PENDING_KEY
from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.store import CLUSTER_KEY, Item, Precondition
from objstore.cluster.folder_io import in_folder
from objstore.cluster.nodes import NODES, decode_node
from objstore.cluster.peers.peer import Peer
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.mirror.directory import ControlDirectory
from objstore.etcd.mirror.messages import Position
from objstore.etcd.recovery.backup import (
    RESTORED_KEY,
    SavedControl,
    decode_saved,
    encode_saved,
    recovered_content,
)
from objstore.etcd.recovery.rebuild_rules import Evidence, RecoveryState, judge
from objstore.model.errors import CorruptRecord, InvalidArgument, ObjstoreError, Unavailable
from objstore.model.instant import Clock
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import background, gather

__all__ = [
    "EXPORT",
    "PLAN_REBUILD",
    "RECOVER",
    "RECOVER_WITH",
    "Piece",
    "Recovered",
    "Recovery",
    "RecoveryRequest",
    "Seat",
    "fetch_saved",
]

_PIECE_BYTES: Final = 512 * 1024
_EXPORTS_MAX: Final = 4
_FOUNDING_S: Final = 120.0
_CLAIM_S: Final = 5.0
"""A claim lasts this long unless it is renewed. It only prevents wasted work: the fences keep two rebuilds apart."""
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
"""Like `FENCE`, between nodes of which one runs a release up to 0.4.0."""
FENCE: Final = Method[tuple[str, int, bool], None]("control.fence", 10.0)
"""Takes the address of the node that rebuilds etcd, the number of the rebuild, and whether a drive must record it.
A node accepts each number only once."""
JOIN: Final = Method[None, None]("control.join", 10.0)
"""Lets the node's etcd member join the new etcd cluster."""
CLAIM: Final = Method[tuple[str, bool], bool]("control.claim", 10.0)
"""Reserves the called node for the rebuild of the node at an address, or with False releases it. Returns whether it is free."""
RECOVER: Final = Method[list[str], Recovered]("control.recover", 900.0)
"""Rebuilds etcd. The request lists the nodes that are permanently lost."""
RECOVER_WITH: Final = Method[tuple[list[str], dict[str, bytes]], Recovered](
    "recovery.rebuild_etcd", 900.0
)
"""Like `RECOVER`, with items that the new etcd must contain before it serves any node."""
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


class Seat(NamedTuple):
    """This node's address and its etcd membership."""

    address: str
    etcd: Callable[[Path], MemberFiles] | None
    """Returns the member's files in a folder. None if this node runs no etcd member."""
    members_count: Callable[[], Awaitable[int]]
    """Returns the number of etcd members, including offline ones."""
    connect: Callable[[], AbstractAsyncContextManager[EtcdControlStore]]
    """Returns a client for the etcd to fill. For a managed etcd it reaches only the member of this node."""
    cannot_start: Callable[[], bool] = bool
    """Returns whether the member's data is damaged, or the installed etcd may not open it."""
    node_id: str = ""


class _Plan(NamedTuple):
    result: Recovered
    cluster: str
    content: Mapping[str, bytes]
    silent: Collection[str]
    with_drive: Collection[str]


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
        self._address, self._node_id = seat.address, seat.node_id
        self._local_etcd = seat.etcd
        self._members_count = seat.members_count
        self._cannot_start = seat.cannot_start
        self._connect = seat.connect
        self.founders: dict[int, str] = {}
        """By number: the node that has begun each rebuild in which this process took part."""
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
        control = self._home.control
        router.register(BEGIN_ANEW, lambda _: self._leave(control.position.recoveries + 1))
        router.register(FENCE, self._fence)
        router.register(CLAIM, self._claim)
        router.register(JOIN, self._join)
        router.register(RECOVER, lambda lost: self._recover(lost, {}))
        router.register(RECOVER_WITH, lambda request: self._recover(*request))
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
        files, folder = self._local_etcd, self._home.member_folder
        has_drive = files is not None and self._home.has_drive
        awaits_drives = files is not None and await self._home.awaits_drives()
        has_etcd, generation = False, None
        if files is not None and folder is not None:
            try:
                has_etcd = await in_folder(folder, files(folder).can_serve)
                generation = await in_folder(folder, files(folder).generation)
            except TimeoutError as error:  # Its data may be intact.
                raise Unavailable(f"the etcd drive of {self._address} does not respond") from error
            except OSError:
                has_etcd = False
        return RecoveryState(
            address=self._address,
            cluster=control.cluster,
            revision=await control.revision(),
            has_etcd=has_etcd and not self._cannot_start(),
            generation=control.position.generation,
            fence=control.fence,
            member_generation=generation,
            has_drive=has_drive,
            awaits_drives=awaits_drives,
        )

    async def _claim(self, request: tuple[str, bool]) -> bool:
        claimant, is_wanted = request
        if self.is_claimed and self._claimant != claimant:
            return False
        self._claimant, self._claimed_at_s = claimant if is_wanted else "", monotonic()
        return True

    async def _fence(self, request: tuple[str, int, bool]) -> None:
        founder, recoveries, needs_drive = request
        if recoveries <= max([self._home.control.fence, *self.founders]):
            raise Unavailable("another node has begun to rebuild etcd")
        self.founders[recoveries] = founder
        await self._leave(recoveries, needs_drive=needs_drive)

    async def _leave(
        self, recoveries: int, *, is_founder: bool = False, needs_drive: bool = False
    ) -> None:
        def prepare(folder: Path) -> None:
            if self._local_etcd is not None and is_founder:
                self._local_etcd(folder).bootstrap_alone(recoveries)
            elif self._local_etcd is not None:
                self._local_etcd(folder).set_aside()

        try:
            if not await self._home.fence(recoveries, prepare) and needs_drive:
                raise Unavailable(f"{self._address} has lost its last drive during the rebuild")
        except OSError as error:
            raise Unavailable(f"{self._address} cannot write to its drive: {error}") from error

    async def _join(self, _request: None) -> None:
        self._home.control.reconnect()
        self._home.join()

    # --- the called node

    async def _dry_run(self, lost: list[str]) -> Recovered | None:
        await self._await_rebuild()
        found = await self._dump()
        if await self._await_rebuild():
            found = await self._dump()
        plan = await self._plan(lost, found)
        return None if plan is None else plan.result

    async def _await_rebuild(self) -> bool:
        """Wait for a rebuild that some node has begun. Return whether there was one."""
        was_claimed = self.is_claimed
        while self.is_claimed:  # noqa: ASYNC110 - a claim also expires
            await asyncio.sleep(_LOOK_S)
        return was_claimed

    async def _recover(self, lost: list[str], added: Mapping[str, bytes]) -> Recovered:
        """Rebuild etcd. Raises `InvalidArgument` before any change, and `Unavailable` if it must be repeated."""
        is_automatic = self._home.control.is_rebuilt_if_lost()
        if self._recovering.locked() and not is_automatic:
            raise InvalidArgument("a recovery is already in progress")
        while True:
            async with self._claiming(lost) as is_claimed:
                if is_claimed:
                    if (plan := await self._plan(lost, await self._dump())) is not None:
                        return await self._carry_out(plan, plan.with_drive, added)
                    if is_automatic:  # The nodes have done it since the command's plan.
                        return Recovered(source="", items=0, not_heard=())
                    raise InvalidArgument("etcd serves the cluster: there is nothing to recover")
            await asyncio.sleep(_LOOK_S)

    async def rebuild(self, reports: Mapping[str, Evidence]) -> None:
        """Rebuild etcd, unless the evidence for that decision no longer holds. Raises `ObjstoreError`."""
        silent = [peer.address for peer in self._peers if peer.address not in reports]
        blank = [at for at, each in reports.items() if not Position.of(each.position).revision]
        with_drive = [at for at, each in reports.items() if each.member.has_drive]
        fence = max(each.fence for each in reports.values())
        async with self._claiming(silent) as is_claimed:
            if is_claimed:
                plan = await self._choose(*await self._collect_states(without=silent))
                is_first = int(plan.content[RECOVERIES_KEY]) == fence + 1
                if is_first and {*plan.result.not_heard} <= {*silent, *blank}:
                    await self._carry_out(plan, with_drive, {})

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

        async def renew() -> None:
            while True:
                await asyncio.sleep(_CLAIM_S / 3)
                await self._claim((self._address, True))
                await CLAIM.broadcast(peers.values(), (self._address, True), timeout_s=_CLAIM_S / 3)

        async with self._recovering, AsyncExitStack() as stack:
            is_claimed = True
            for address in sorted([self._address, *peers]):
                stack.push_async_callback(ask, address, is_wanted=False)
                if not (is_claimed := await ask(address, is_wanted=True)):
                    break
            else:
                await stack.enter_async_context(background(renew))
            yield is_claimed

    async def _carry_out(
        self, plan: _Plan, with_drive: Collection[str], added: Mapping[str, bytes]
    ) -> Recovered:
        """The old etcd could serve again unless the nodes in `with_drive` store their fence."""
        _log.warning(
            "control_store_begins_anew", source=plan.result.source, items=plan.result.items
        )
        peers = [peer for peer in self._peers if peer.address not in plan.silent]
        recoveries = int(plan.content[RECOVERIES_KEY])

        def request(address: str) -> tuple[str, int, bool]:
            return self._address, recoveries, address in with_drive

        async def fence(peer: Peer) -> None:
            try:
                await FENCE.call(peer, request(peer.address))
            except Unavailable as error:
                if not is_unknown_method(error):
                    raise
                await BEGIN_ANEW.call(peer, None)

        if self._local_etcd is not None:
            own = self._fence(request(self._address))
            await gather([own, *map(fence, peers)], cancel_on_error=False)
            # A change may have been acknowledged since the plan was made.
            final = await self._choose(*await self._collect_states(plan.silent), recoveries)
            if not {*final.result.not_heard} <= {*plan.result.not_heard}:
                raise Unavailable("a node has stopped responding during the rebuild")
            plan = final
            await self._leave(recoveries, is_founder=True, needs_drive=True)
        async with self._connect() as etcd:
            await self._fill(etcd, plan.cluster, {**plan.content, **added})
        await self._join(None)
        await JOIN.broadcast(peers, None)  # A node that misses this finds the new etcd later.
        await self._home.control.reach(Position(recoveries))
        return plan.result

    async def _plan(self, lost: Collection[str], found: ControlDump | None) -> _Plan | None:
        """Plan an operator's rebuild. Return None if etcd, whose content is `found`, serves the cluster."""
        if found and found.cluster and self._local_etcd is None:
            return None
        states, silent = await self._collect_states()
        fence = max(each.fence for each in states)
        if found and found.cluster and found.recoveries >= fence:
            return None
        if found and found.items and not (found.cluster or found.recoveries):
            raise InvalidArgument(
                f"etcd has {len(found.items)} unrelated items under the cluster's prefix, such as {min(found.items)}: "
                "remove them, or give the cluster its own prefix in --control"
            )
        if self._local_etcd is not None and self._home.member_folder is None:
            raise InvalidArgument(
                "this node has no working drive for etcd: run the command on another node"
            )
        if found or all(each.generation[0] < fence for each in states):
            # A rebuild was interrupted, so the members' data is of no use.
            states = [msgspec.structs.replace(each, has_etcd=False) for each in states]
        # Members that cannot serve let this request time out, and their number does not matter then.
        count = await self._members_count() if any(each.has_etcd for each in states) else 0
        judge(states, silent, lost, members_count=count)
        plan = await self._choose(states, silent)
        if plan.result.not_heard or plan.result.backup_at or self._has_absent_node(plan.content):
            # The drives that are given up may know of later rebuilds, and may return. The time in ms exceeds their numbers.
            number = max(fence + 1, self._clock.now())
            return plan._replace(content=recovered_content(plan.content, number))
        return plan

    def _has_absent_node(self, content: Mapping[str, bytes]) -> bool:
        """A node that runs on other drives has another ID, and its mirror says nothing about the recorded node."""
        present = {self._node_id, *(peer.node_id for peer in self._peers)}
        records = (decode_node(Item(k, v, 0)) for k, v in content.items() if k.startswith(NODES))
        return any(each.is_data_node and each.node_id not in present for each in records)

    async def _choose(
        self, states: Sequence[RecoveryState], silent: Collection[str], recoveries: int = 0
    ) -> _Plan:
        source, saved = await self._fetch_newest(states)
        content = recovered_content(saved.content, recoveries or 1 + max(s.fence for s in states))
        blank = [each.address for each in states if not each.cluster]
        result = Recovered(
            source=source,
            items=len(content),
            not_heard=tuple(sorted([*silent, *blank])),
            backup_at=int(saved.content.get(RESTORED_KEY, b"0")),
        )
        with_drive = [each.address for each in states if each.has_drive]
        return _Plan(result, saved.cluster, content, silent, with_drive)

    async def _dump(self) -> ControlDump | None:
        with suppress(Unavailable):
            return ControlDump.of(*await self._source.dump())
        return None

    async def _collect_states(
        self, without: Collection[str] = ()
    ) -> tuple[list[RecoveryState], set[str]]:
        """Return the states of the nodes that respond, and the addresses of the others."""
        asked = [peer for peer in self._peers if peer.address not in without]
        responses, errors = await STANDING.broadcast(asked, None)
        states = [await self._standing()]
        for peer, state in responses.items():
            # Older releases report the generation in their heartbeats, and the first release does not report it.
            generation = state.generation or peer.control_position[:2] or states[0].generation
            states.append(msgspec.structs.replace(state, generation=generation))
        return states, {*without, *(peer.address for peer in errors)}

    async def _fetch_newest(self, states: Sequence[RecoveryState]) -> tuple[str, SavedControl]:
        """Return a node and its mirror. One that missed a rebuild may have a higher revision, so the generation ranks first."""
        ranks = {one.address: (bool(one.cluster), one.generation, one.revision) for one in states}
        newest = [address for address, rank in ranks.items() if rank == max(ranks.values())]
        for address in newest:
            with suppress(CorruptRecord):
                return address, await self._fetch(address)
        raise InvalidArgument(
            f"the mirror of etcd on {' and '.join(newest)} is damaged, and no other node has its last changes. To give those up, "
            "stop that node, move cluster/control.sqlite* out of its directories, start it, and run `cluster recover`"
        )

    async def _fetch(self, address: str) -> SavedControl:
        if address == self._address:
            return decode_saved((await self._read(is_own=True))[0])
        peer = next(peer for peer in self._peers if peer.address == address)
        return decode_saved((await fetch_saved(peer, is_own=True))[0])

    async def _fill(
        self, etcd: EtcdControlStore, cluster: str, content: Mapping[str, bytes]
    ) -> None:
        """Write all items to the new etcd, the cluster ID last. No write can change an etcd that is in use."""
        control, folder = self._home.control, self._home.member_folder

        async def put(key: str, value: bytes) -> None:
            end_s, recoveries = monotonic() + _FOUNDING_S, int(content[RECOVERIES_KEY])
            while control.fence <= recoveries and self._home.member_folder == folder:
                with suppress(Unavailable):
                    await etcd.put(key, value, while_held=Precondition(CLUSTER_KEY, 0))
                    return
                if monotonic() >= end_s:
                    raise Unavailable("the new etcd has no majority yet")
                await asyncio.sleep(_LOOK_S)
            raise Unavailable("the rebuild was interrupted by a failed drive or by another node")

        first, *items = content.items()
        await put(*first)
        if self._local_etcd is None:
            # An interrupted rebuild may have added items for nodes that have returned since.
            for item in (await etcd.dump())[1]:
                if item.key.startswith((EXPELLED, PENDING_KEY)):
                    await etcd.remove(item.key, while_held=Precondition(CLUSTER_KEY, 0))
        for start in range(0, len(items), _AT_ONCE):
            await gather(put(*item) for item in items[start : start + _AT_ONCE])
        await put(CLUSTER_KEY, cluster.encode("ascii"))
        name = await etcd.get(CLUSTER_KEY)
        if name is None or name.value.decode() != cluster:
            raise Unavailable(
                "a node with empty directories has created another cluster in the meantime. Stop all nodes, move "
                "cluster/etcd out of their directories, and start only the nodes that have data"
            )
