"""The rebuild of a lost etcd from the newest mirror. It works because every acknowledged change is in the mirror of some node.

The node that rebuilds etcd is the *founder*. The rebuilds of a cluster have increasing numbers, which the formats call
`recoveries`. A node's *fence* is the highest such number that it knows, and it never uses an earlier etcd.

    1. The founder claims all nodes, so that only one node rebuilds (`rebuild_claims`).
    2. Every node raises its fence on all of its drives. It leaves the old etcd for good, and its mirror stops changing.
    3. The founder reads the newest mirror. All changes have one order, so that mirror contains all others.
    4. The founder starts an etcd with a single member.
    5. The founder writes all items, the cluster ID last. Until then, no node replaces its mirror (`rebuild_fill`).
    6. The other nodes join one by one, as learners.

An interrupted rebuild is repeated from the start, under a higher number. An external etcd skips steps 2 and 4, and is filled only
if it is empty or partly filled. `cluster recover` runs a rebuild as its first step, and `auto_rebuild` runs one unattended.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.store import Item
from objstore.cluster.folder_io import in_folder
from objstore.cluster.nodes import NODES, decode_node
from objstore.cluster.peers.peer import Peer
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.drives.placement import ControlDirectory
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.mirror.messages import Position
from objstore.etcd.recovery.backup_file import (
    RESTORED_KEY,
    SavedControl,
    decode_saved,
    encode_saved,
    recovered_content,
)
from objstore.etcd.recovery.rebuild_claims import RebuildClaims
from objstore.etcd.recovery.rebuild_fill import fill_etcd
from objstore.etcd.recovery.rebuild_rules import Evidence, RecoveryState, check_operator_rebuild
from objstore.model.errors import CorruptRecord, InvalidArgument, Unavailable
from objstore.model.instant import Clock
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import gather

__all__ = [
    "EXPORT",
    "PLAN_REBUILD",
    "RECOVER",
    "RECOVER_WITH",
    "LocalEtcd",
    "Piece",
    "Recovered",
    "Recovery",
    "RecoveryRequest",
    "fetch_saved",
]

_PIECE_BYTES: Final = 512 * 1024
"""An export travels in pieces of this size, because an RPC frame holds at most 1 MiB."""
_EXPORTS_MAX: Final = 4
"""The most exports that a node keeps in memory. A further one displaces the oldest."""
_CLAIM_POLL_S: Final = 0.2
"""How often a node checks whether the claim of another node has ended."""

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
    """The size of the whole export."""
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
RECOVERY_STATE: Final = Method[None, RecoveryState]("control.standing", 10.0)
"""Returns the state of the called node's mirror and etcd member."""
_FENCE: Final = Method[tuple[str, int, bool], None]("control.fence", 10.0)
"""Makes the called node leave the old etcd. Takes the founder's address, the number of the rebuild, and whether a drive must
record that number. A node accepts each number only once."""
_OLD_FENCE: Final = Method[None, None]("control.begin_anew", 10.0)
"""Like `_FENCE`, between nodes of which one runs a release up to 0.4.0."""
_JOIN: Final = Method[None, None]("control.join", 10.0)
"""Lets the node's etcd member join the new etcd cluster."""
RECOVER: Final = Method[list[str], Recovered]("control.recover", 900.0)
"""Rebuilds etcd. The request lists the nodes that are permanently lost."""
RECOVER_WITH: Final = Method[tuple[list[str], dict[str, bytes]], Recovered](
    "recovery.rebuild_etcd", 900.0
)
"""Like `RECOVER`, with items that the new etcd must contain before it serves any node."""
PLAN_REBUILD: Final = Method[list[str], Recovered | None]("recovery.plan_etcd", 120.0)
"""Returns what `RECOVER` would return, or None if etcd serves the cluster. Changes nothing."""


async def fetch_saved(node: Client, *, is_own: bool) -> tuple[bytes, bool]:
    """Download the control store from a node. Return the encoded `SavedControl`, and whether it is from the node's mirror.

    With `is_own`, the node sends its mirror. Otherwise it sends a dump of etcd if it can.
    """
    data = bytearray()
    request = RecoveryRequest(is_own=is_own)
    while True:
        piece = await EXPORT.call(node, request)
        data += piece.data
        if len(data) >= piece.size_bytes:
            return bytes(data), piece.is_own
        request = RecoveryRequest(token=piece.token, offset=len(data))


class LocalEtcd(NamedTuple):
    """What a rebuild needs to know about this node and its etcd member."""

    address: str
    member_files: Callable[[Path], MemberFiles] | None
    """Returns the member's files in a folder. None if this node cannot run an etcd member, as with an external etcd."""
    members_count: Callable[[], Awaitable[int]]
    """Returns the number of etcd members, including offline ones."""
    connect: Callable[[], AbstractAsyncContextManager[EtcdControlStore]]
    """Returns a client for the etcd to fill. For a managed etcd it reaches only the member of this node."""
    cannot_start: Callable[[], bool]
    """Returns whether the member's data is damaged, or the installed etcd must not open it."""
    node_id: str = ""


class _Export(NamedTuple):
    """An encoded `SavedControl`, and whether it is from the mirror rather than from etcd."""

    data: bytes
    is_mirror: bool


class _Plan(NamedTuple):
    """What a rebuild will write, and which nodes take part in it."""

    result: Recovered
    cluster: str
    content: Mapping[str, bytes]
    """The items of the new etcd, except the cluster ID."""
    silent: Collection[str]
    """The addresses of the nodes that take no part."""
    with_drive: Collection[str]
    """The addresses of the nodes that can store a fence."""

    @property
    def number(self) -> int:
        """The number of the rebuild."""
        return int(self.content[RECOVERIES_KEY])


class Recovery:
    """Rebuilds etcd as the founder, takes part in the rebuilds of other nodes, and exports the control store."""

    def __init__(
        self,
        home: ControlDirectory,
        source: EtcdControlStore,
        peers: Sequence[Peer],
        clock: Clock,
        local: LocalEtcd,
    ) -> None:
        """`home` holds this node's mirror and etcd member, and `source` is the etcd that the mirror follows."""
        self._home = home
        self._source = source
        self._peers = peers
        self._clock = clock
        self._local = local
        self._address = local.address
        self._claims = RebuildClaims(local.address, peers)
        self._exports: dict[str, _Export] = {}
        """The most recent exports by token, the oldest first."""
        self.founders: dict[int, str] = {}
        """The founder's address for each rebuild in which this process took part, by the number of the rebuild."""

    @property
    def is_claimed(self) -> bool:
        """Whether some node is rebuilding etcd."""
        return self._claims.is_claimed

    def register(self, router: Router) -> None:
        self._claims.register(router)
        router.register(EXPORT, self._export_piece)
        router.register(RECOVERY_STATE, lambda _: self._local_state())
        router.register(_OLD_FENCE, self._fence_for_older_release)
        router.register(_FENCE, self._fence)
        router.register(_JOIN, lambda _: self._join_new_etcd())
        router.register(RECOVER, lambda lost: self._recover(lost, {}))
        router.register(RECOVER_WITH, lambda request: self._recover(*request))
        router.register(PLAN_REBUILD, self._dry_run)

    # --- what every node does

    async def _export_piece(self, request: RecoveryRequest) -> Piece:
        """Return one piece of an export. A request without a token starts a new export."""
        token = request.token
        if not token:
            token = os.urandom(8).hex()
            self._exports[token] = await self._export(wants_mirror=request.is_own)
            if len(self._exports) > _EXPORTS_MAX:
                oldest_token = next(iter(self._exports))
                del self._exports[oldest_token]
        elif token not in self._exports:
            raise Unavailable("the export has expired: repeat the command")
        export = self._exports[token]
        data = export.data[request.offset : request.offset + _PIECE_BYTES]
        return Piece(token=token, size_bytes=len(export.data), data=data, is_own=export.is_mirror)

    async def _export(self, *, wants_mirror: bool) -> _Export:
        """Encode all items of etcd. Use the mirror instead if the caller wants that, or if etcd is not available."""
        control = self._home.control
        # An etcd that the mirror does not follow may have been rolled back.
        is_mirror = wants_mirror or not control.is_following
        if not is_mirror:
            try:
                revision, items = await self._source.dump()
            except Unavailable:
                is_mirror = True
        if is_mirror:
            revision = await control.revision()
            items = await control.list("")
        if not control.cluster:
            raise InvalidArgument("this node has not joined a cluster yet")
        return _Export(encode_saved(control.cluster, revision, self._clock.now(), items), is_mirror)

    async def _local_state(self) -> RecoveryState:
        """Return the state of this node's mirror and etcd member. Raises `Unavailable` if the member's drive hangs."""
        control = self._home.control
        member_files = self._local.member_files
        folder = self._home.member_folder
        has_drive = member_files is not None and self._home.has_drive
        awaits_drives = member_files is not None and await self._home.awaits_drives()
        has_member_data = False
        member_generation = None
        if member_files is not None and folder is not None:
            try:
                has_member_data = await in_folder(folder, member_files(folder).can_serve)
                member_generation = await in_folder(folder, member_files(folder).generation)
            except TimeoutError as error:  # The data may be intact, so it must not count as lost.
                raise Unavailable(f"the etcd drive of {self._address} does not respond") from error
            except OSError:
                has_member_data = False
        return RecoveryState(
            address=self._address,
            cluster=control.cluster,
            revision=await control.revision(),
            has_etcd=has_member_data and not self._local.cannot_start(),
            generation=control.position.generation,
            fence=control.fence,
            member_generation=member_generation,
            has_drive=has_drive,
            awaits_drives=awaits_drives,
        )

    async def _fence(self, request: tuple[str, int, bool]) -> None:
        """Leave the old etcd for a founder's rebuild. Raises `Unavailable` unless its number is higher than all earlier ones."""
        founder, number, needs_drive = request
        highest_number = max([self._home.control.fence, *self.founders.keys()])
        if number <= highest_number:
            raise Unavailable("another node has begun to rebuild etcd")
        self.founders[number] = founder
        await self._leave_old_etcd(number, needs_drive=needs_drive)

    async def _fence_for_older_release(self, _request: None) -> None:
        """Leave the old etcd for a founder that sends no number. Its rebuild is the next one after that of the mirror."""
        await self._leave_old_etcd(self._home.control.position.recoveries + 1)

    async def _leave_old_etcd(
        self, number: int, *, is_founder: bool = False, needs_drive: bool = False
    ) -> None:
        """Raise this node's fence to `number`, so that it never uses an earlier etcd, and set its member's data aside.

        The founder, which is the node that carries out the rebuild, also prepares the new etcd.
        Raises `Unavailable` if writing fails, or if `needs_drive` is set and no drive has stored the fence.
        """

        def prepare_member(folder: Path) -> None:
            if self._local.member_files is None:
                return
            files = self._local.member_files(folder)
            if is_founder:
                files.bootstrap_alone(number)
            else:
                files.set_aside()

        try:
            is_stored = await self._home.fence(number, prepare_member)
        except OSError as error:
            raise Unavailable(f"{self._address} cannot write to its drive: {error}") from error
        if needs_drive and not is_stored:
            raise Unavailable(f"{self._address} has lost its last drive during the rebuild")

    async def _join_new_etcd(self) -> None:
        """Connect the mirror to the new etcd, and let the member join it."""
        self._home.control.reconnect()
        self._home.join()

    # --- how the founder starts a rebuild

    async def rebuild(self, reports: Mapping[str, Evidence]) -> None:
        """Rebuild etcd without an operator, as `decide` has allowed on these reports. Raises `ObjstoreError`.

        Do nothing if the reports no longer hold: another node has begun a rebuild, or a further mirror has become unavailable.
        """
        silent = [peer.address for peer in self._peers if peer.address not in reports]
        blank = [address for address, report in reports.items() if report.mirror.revision == 0]
        with_drive = [address for address, report in reports.items() if report.member.has_drive]
        fence = max(report.fence for report in reports.values())
        async with self._claims.claim_all(silent) as has_claim:
            if not has_claim:
                return
            states, silent_now = await self._collect_states(without=silent)
            plan = await self._plan_from_newest_mirror(states, silent_now)
            is_next_rebuild = plan.number == fence + 1
            has_same_mirrors = set(plan.result.not_heard) <= {*silent, *blank}
            if is_next_rebuild and has_same_mirrors:
                await self._carry_out(plan, with_drive, extra_items={})

    async def _recover(self, lost: list[str], extra_items: Mapping[str, bytes]) -> Recovered:
        """Rebuild etcd for an operator who has given up the `lost` nodes, and add `extra_items` to it.

        Raises `InvalidArgument` before any change, and `Unavailable` if the command must be repeated.
        """
        is_automatic = self._home.control.is_rebuilt_if_lost()
        if self._claims.is_claiming and not is_automatic:
            raise InvalidArgument("a recovery is already in progress")
        while True:
            async with self._claims.claim_all(lost) as has_claim:
                if has_claim:
                    plan = await self._plan_for_operator(lost, await self._dump_etcd())
                    if plan is not None:
                        return await self._carry_out(plan, plan.with_drive, extra_items)
                    if is_automatic:  # The nodes have rebuilt etcd since the command's dry run.
                        return Recovered(source="", items=0, not_heard=())
                    raise InvalidArgument("etcd serves the cluster: there is nothing to recover")
            await asyncio.sleep(_CLAIM_POLL_S)

    async def _dry_run(self, lost: list[str]) -> Recovered | None:
        """Return what `_recover` would return, or None if etcd serves the cluster. Waits for a rebuild in progress."""
        await self._await_rebuild()
        etcd_dump = await self._dump_etcd()
        if await self._await_rebuild():  # One began during the dump, which is therefore outdated.
            etcd_dump = await self._dump_etcd()
        plan = await self._plan_for_operator(lost, etcd_dump)
        return None if plan is None else plan.result

    async def _await_rebuild(self) -> bool:
        """Wait for a rebuild that some node has begun. Return whether there was one."""
        was_claimed = self.is_claimed
        while self.is_claimed:  # noqa: ASYNC110 - a claim also expires
            await asyncio.sleep(_CLAIM_POLL_S)
        return was_claimed

    # --- how the founder carries it out

    async def _carry_out(
        self, plan: _Plan, with_drive: Collection[str], extra_items: Mapping[str, bytes]
    ) -> Recovered:
        """Make all nodes leave the old etcd, start and fill a new one, and let them join it. The caller holds the claim.

        The nodes in `with_drive` must store their fence on a drive, because the old etcd could serve again otherwise.
        """
        _log.warning(
            "control_store_begins_anew", source=plan.result.source, items=plan.result.items
        )
        peers = [peer for peer in self._peers if peer.address not in plan.silent]
        number = plan.number
        is_external = self._local.member_files is None
        if not is_external:
            await self._fence_all(peers, number, with_drive)
            plan = await self._plan_again(plan)
            await self._leave_old_etcd(number, is_founder=True, needs_drive=True)
        async with self._local.connect() as etcd:
            content = {**plan.content, **extra_items}
            await fill_etcd(etcd, self._home, plan.cluster, content, is_external=is_external)
        await self._join_new_etcd()
        await _JOIN.broadcast(peers, None)  # A node that misses this finds the new etcd later.
        await self._home.control.reach(Position(recoveries=number))
        return plan.result

    async def _fence_all(
        self, peers: Sequence[Peer], number: int, with_drive: Collection[str]
    ) -> None:
        """Raise the fence of this node and of all `peers` to `number`, so that none uses an etcd from before that rebuild.

        The nodes in `with_drive` must store it on a drive. If any node fails, this raises after all have finished.
        """

        def request_for(address: str) -> tuple[str, int, bool]:
            needs_drive = address in with_drive
            return self._address, number, needs_drive

        async def fence_peer(peer: Peer) -> None:
            try:
                await _FENCE.call(peer, request_for(peer.address))
            except Unavailable as error:
                if not is_unknown_method(error):
                    raise
                await _OLD_FENCE.call(peer, None)

        local_call = self._fence(request_for(self._address))
        peer_calls = [fence_peer(peer) for peer in peers]
        await gather([local_call, *peer_calls], cancel_on_error=False)

    # --- planning

    async def _plan_again(self, plan: _Plan) -> _Plan:
        """Repeat a plan after the fences have stopped all mirrors, because a change may have been acknowledged before that.

        Raises `Unavailable` if a mirror that the first plan has considered is no longer available.
        """
        states, silent = await self._collect_states(without=plan.silent)
        final_plan = await self._plan_from_newest_mirror(states, silent, plan.number)
        if not set(final_plan.result.not_heard) <= set(plan.result.not_heard):
            raise Unavailable("a node has stopped responding during the rebuild")
        return final_plan

    async def _plan_for_operator(
        self, lost: Collection[str], etcd_dump: ControlDump | None
    ) -> _Plan | None:
        """Plan a rebuild without the `lost` nodes. Return None if etcd serves the cluster, and so needs none.

        `etcd_dump` is None if etcd does not respond. Raises `InvalidArgument` if the rebuild is not allowed.
        """
        is_external = self._local.member_files is None
        if etcd_dump is not None and etcd_dump.cluster and is_external:
            return None
        states, silent = await self._collect_states()
        fence = max(state.fence for state in states)
        if etcd_dump is not None:
            if etcd_dump.cluster and etcd_dump.recoveries >= fence:
                return None
            _require_no_unrelated_items(etcd_dump)
        if not is_external and self._home.member_folder is None:
            raise InvalidArgument(
                "this node has no working drive for etcd: run the command on another node"
            )

        # After an interrupted rebuild, etcd responds without serving the cluster, or no mirror has reached the fence.
        # The members' data is then of no use. `generation[0]` is the number of the rebuild that a mirror has reached.
        if etcd_dump is not None or all(state.generation[0] < fence for state in states):
            states = [msgspec.structs.replace(state, has_etcd=False) for state in states]
        # If no member can serve, the request for their number would time out, and the number does not matter.
        members_count = 0
        if any(state.has_etcd for state in states):
            members_count = await self._local.members_count()
        check_operator_rebuild(states, silent, lost, members_count=members_count)

        plan = await self._plan_from_newest_mirror(states, silent)
        if self._gives_up_drives(plan):
            # Those drives may know of later rebuilds, and may return. The time in ms exceeds their numbers.
            number = max(fence + 1, self._clock.now())
            return plan._replace(content=recovered_content(plan.content, number))
        return plan

    def _gives_up_drives(self, plan: _Plan) -> bool:
        """Return whether a plan does without the mirror on some node's original drives.

        That is so if a node is silent or has a blank mirror, if the source is a restored backup, or if a node has other drives.
        """
        if plan.result.not_heard or plan.result.backup_at:
            return True
        # A node that runs on other drives has another ID, and its mirror says nothing about the recorded node.
        running_ids = {self._local.node_id, *(peer.node_id for peer in self._peers)}
        for key, value in plan.content.items():
            if key.startswith(NODES):
                record = decode_node(Item(key, value, 0))
                if record.is_data_node and record.node_id not in running_ids:
                    return True
        return False

    async def _plan_from_newest_mirror(
        self, states: Sequence[RecoveryState], silent: Collection[str], number: int | None = None
    ) -> _Plan:
        """Download the newest mirror, and plan a rebuild from it. By default, its number follows the highest fence."""
        source, saved = await self._fetch_newest_mirror(states)
        if number is None:
            number = max(state.fence for state in states) + 1
        content = recovered_content(saved.content, number)
        blank = [state.address for state in states if not state.cluster]
        result = Recovered(
            source=source,
            items=len(content),
            not_heard=tuple(sorted([*silent, *blank])),
            backup_at=int(saved.content.get(RESTORED_KEY, b"0")),
        )
        return _Plan(
            result=result,
            cluster=saved.cluster,
            content=content,
            silent=silent,
            with_drive=[state.address for state in states if state.has_drive],
        )

    async def _dump_etcd(self) -> ControlDump | None:
        """Return all items of etcd, or None if it does not serve."""
        with suppress(Unavailable):
            revision, items = await self._source.dump()
            return ControlDump.of(revision, items)
        return None

    async def _collect_states(
        self, without: Collection[str] = ()
    ) -> tuple[list[RecoveryState], set[str]]:
        """Return the states of this node and of the peers that respond, and the addresses of the other peers.

        The peers in `without` are not called, and count as silent.
        """
        called = [peer for peer in self._peers if peer.address not in without]
        responses, errors = await RECOVERY_STATE.broadcast(called, None)
        local_state = await self._local_state()
        states = [local_state]
        for peer, state in responses.items():
            # Older releases report the generation as the first two items of the position in their heartbeats.
            # The first release does not report it.
            generation = state.generation or peer.control_position[:2] or local_state.generation
            states.append(msgspec.structs.replace(state, generation=generation))
        failed = [peer.address for peer in errors]
        return states, {*without, *failed}

    async def _fetch_newest_mirror(
        self, states: Sequence[RecoveryState]
    ) -> tuple[str, SavedControl]:
        """Return the address of a node with the newest mirror, and that mirror. Raises `InvalidArgument` if it is damaged.

        A node that has missed a rebuild may have a higher revision, so the generation ranks before the revision.
        """
        ranks = {
            state.address: (bool(state.cluster), state.generation, state.revision)
            for state in states
        }
        best_rank = max(ranks.values())
        newest = [address for address, rank in ranks.items() if rank == best_rank]
        for address in newest:
            with suppress(CorruptRecord):
                return address, await self._fetch_mirror(address)
        raise InvalidArgument(
            f"the mirror of etcd on {' and '.join(newest)} is damaged, and no other node has its last changes. To give those up, "
            "stop that node, move cluster/control.sqlite* out of its directories, start it, and run `cluster recover`"
        )

    async def _fetch_mirror(self, address: str) -> SavedControl:
        """Return the mirror of the node at `address`, which may be this node. Raises `CorruptRecord` if it is damaged."""
        if address == self._address:
            export = await self._export(wants_mirror=True)
            return decode_saved(export.data)
        peer = next(peer for peer in self._peers if peer.address == address)
        data, _ = await fetch_saved(peer, is_own=True)
        return decode_saved(data)


def _require_no_unrelated_items(etcd_dump: ControlDump) -> None:
    """Raise `InvalidArgument` if etcd has items that neither a cluster nor an interrupted rebuild has written."""
    if etcd_dump.items and not etcd_dump.cluster and not etcd_dump.recoveries:
        raise InvalidArgument(
            f"etcd has {len(etcd_dump.items)} unrelated items under the cluster's prefix, such as {min(etcd_dump.items)}: "
            "remove them, or give the cluster its own prefix in --control"
        )
