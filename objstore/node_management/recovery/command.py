"""The server side of `objstore-node cluster recover`: restores a majority for etcd and for every metadata partition.

    1. survey the catalog files of all nodes, and plan         nodes that wait in startup take part
    2. refuse if a drained node still has data                 `drained`; a dry run ends here
    3. rebuild etcd if it has no majority                      `etcd.recovery.rebuild`; with the pending record and the expulsions
    4. plan again, once new drives have registered             they could not while etcd was down
    5. store the plan in the pending record                    `report`
    6. expel the lost nodes and mark them removed              `expulsion`; before any history diverges from theirs
    7. quarantine overruled catalogs that could return         `catalog_copies`; then back to 4
    8. make one survivor the only voter of each partition      `catalog_plan`; back to 4 if a copy is unreadable
    9. assign these replicas as leaders, and reopen buckets
    10. store the report with the expulsions, and delete the pending record

Every step is idempotent, so the command can be repeated after a crash at any point. As soon as etcd serves, a replacement deletes
the record of the lost node at its address. The pending record therefore names the lost nodes, and is part of the rebuilt etcd.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Final, TypeVar

import msgspec
import structlog

from objstore.cluster.control.keys import EMPTIED_KEY, PENDING_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import REMOVED, NodeRecord, record_node
from objstore.cluster.ring_builder import PlacementError
from objstore.cluster.stored_rings import DATA_RINGS
from objstore.consensus import Epoch, ReplicaId
from objstore.etcd.recovery.backup_file import decode_saved
from objstore.etcd.recovery.rebuild import (
    PLAN_REBUILD,
    RECOVER_WITH,
    Recovered,
    fetch_saved,
)
from objstore.etcd.recovery.rebuild_rules import is_named
from objstore.health.diagnosis import Problem
from objstore.jobs.healing.rebuild import marked_for_rebuild
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import LeaderAssignments
from objstore.model.errors import InvalidArgument, ObjstoreError, Unavailable
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.plural import counted
from objstore.node_management.recovery.catalog_copies import count_loss, set_aside, survey_node
from objstore.node_management.recovery.catalog_plan import Restart
from objstore.node_management.recovery.drained import require_no_data
from objstore.node_management.recovery.expulsion import EXPELLED
from objstore.node_management.recovery.methods import FORCE, IMPORT, OPEN_BUCKETS
from objstore.node_management.recovery.plan import (
    CatalogFile,
    NodeSurvey,
    RecoveryPlan,
    emptied_nodes,
    plan_recovery,
    require_named,
)
from objstore.node_management.recovery.report import (
    RecoveryReport,
    ShardLoss,
    completed_reports,
    pending_report,
)
from objstore.operating_system.clock import SystemClock
from objstore.replication.data_rings import open_rings, read_rings
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method

__all__ = [
    "RECOVER_CLUSTER",
    "ClusterRecovery",
    "RecoverCommand",
    "RecoveryReport",
    "ThisNode",
    "emptied_partitions",
]

T = TypeVar("T")

_EMPTIED_SHOWN_MS: Final = 7 * 86_400_000
_SETTLE_S: Final = 60.0
"""How long a recovery waits for new drives to register."""
_STEP_S: Final = 180.0
"""How long a step is retried, for example while a survivor finishes its startup."""
_SETTLE_POLL_S: Final = 1.0
_RETRY_S: Final = 0.2

_log = structlog.get_logger("objstore.cluster")


class RecoverCommand(msgspec.Struct, frozen=True):
    """The arguments of `cluster recover`."""

    without: tuple[str, ...] = ()
    """The permanently lost nodes, by address."""
    is_dry_run: bool = False
    discards_drained_data: bool = False
    """Continue although a drained node in `without` has data that the other nodes lack."""


RECOVER_CLUSTER: Final = Method[RecoverCommand, RecoveryReport]("cluster.recover", 1_800.0)
SURVEY: Final = Method[None, NodeSurvey]("recovery.survey", 30.0)
_SET_ASIDE: Final = Method[CatalogFile, None]("recovery.set_aside", 30.0)
_Count = tuple[dict[str, list[PartitionId]], dict[DriveId, str]]
_COUNT: Final = Method[_Count, ShardLoss]("recovery.count", 120.0)
"""Calls `count_loss`."""


@dataclass(frozen=True, eq=False)
class ThisNode:
    """The local node. It is also an RPC `Client`, so that a recovery calls all survivors in the same way."""

    address: str
    node_id: NodeId
    directories: Sequence[Path]
    router: Router

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        try:
            async with asyncio.timeout(deadline_s):
                return await self.router.handle(method, body)
        except TimeoutError as error:
            raise Unavailable(f"{method} timed out") from error


class ClusterRecovery:
    """Runs a recovery on the node that the command calls, and surveys the local drives for other nodes."""

    def __init__(
        self,
        local: ThisNode,
        peers: Sequence[RemoteNode],
        control: ControlStore,
        remove_etcd_member: Callable[[str], Awaitable[object]] | None,
    ) -> None:
        """`remove_etcd_member` takes a node's address. It is None for an external etcd."""
        self._local = local
        self._peers = peers
        self._control = control
        self._remove_etcd_member = remove_etcd_member
        self._running: asyncio.Task[RecoveryReport] | None = None
        self._unreadable: dict[str, list[PartitionId]] = {}
        """The partitions of copies that could not be imported, which later plans ignore."""

    def register(self) -> None:
        local, router = self._local, self._local.router
        survey = partial(survey_node, local.address, local.node_id, local.directories)
        router.register(SURVEY, lambda _: asyncio.to_thread(survey))
        router.register(_SET_ASIDE, lambda file: asyncio.to_thread(set_aside, file))
        router.register(_COUNT, self._count)
        router.register(RECOVER_CLUSTER, self._serve)

    async def close(self) -> None:
        """Cancel a recovery in progress."""
        if self._running is not None and not self._running.done():
            self._running.cancel()
            await asyncio.wait([self._running])

    async def _count(self, request: _Count) -> ShardLoss:
        if not await self._control.list(DATA_RINGS, limit=1):
            raise Unavailable("this node has no copy of the data rings")
        healing = dict.fromkeys(await marked_for_rebuild(self._control), "")
        files, lost = request[0], healing | request[1]
        loss = await asyncio.to_thread(count_loss, files, lost, await read_rings(self._control))
        loss.is_estimate |= bool(healing and loss.objects)  # Some shards may be rebuilt already.
        return loss

    async def _serve(self, command: RecoverCommand) -> RecoveryReport:
        """Run the recovery in its own task, so that it continues if the command disconnects. A repeated command waits for it."""
        while self._running is not None and not self._running.done():
            await asyncio.wait([self._running])
        self._running = asyncio.get_running_loop().create_task(self._recover(command))
        return await asyncio.shield(self._running)

    async def _recover(self, command: RecoverCommand) -> RecoveryReport:
        self._unreadable.clear()
        surveys, silent = await self._survey_all()
        lost = [each for each in silent if any(is_named(each, name) for name in command.without)]
        etcd = await PLAN_REBUILD.call(self._local, lost)
        source = next(c for c, s in surveys.items() if s.address == etcd.source) if etcd else None
        plan, content, clients = await self._plan(command.without, source, is_first=True)
        loss = await _shard_loss(plan, clients)
        if not command.discards_drained_data:
            require_no_data(plan.drained, loss)
        emptied = emptied_nodes(content, surveys.values())
        pending = pending_report(content)
        if etcd is not None:
            if plan.obstacle:
                require_named(emptied.values(), command.without)
            etcd = _with_missing_mirrors(etcd, plan, emptied.values())
        elif plan.obstacle:
            raise InvalidArgument(plan.obstacle)
        elif pending is None and (plan.spared or not plan.has_changes):
            return _completed_earlier(command, plan, content)
        planned = _report(etcd, plan, loss)
        report = planned.including(pending)
        if command.is_dry_run:
            return msgspec.structs.replace(report, is_dry_run=True)
        begun = _before_changes(planned, emptied).including(pending)
        items = _first_items(begun, plan, content)
        if etcd is not None:
            await self._rebuild_etcd(lost, items)
        if items:  # Without a rebuild, the record is not stored yet.
            put = partial(self._control.put, PENDING_KEY, items[PENDING_KEY], expected_revision=0)
            await _retry(put)
        elif not plan.obstacle:
            return report
        return await self._recover_catalog(etcd, command.without, begun)

    async def _rebuild_etcd(self, lost: list[str], items: dict[str, bytes]) -> None:
        try:
            await RECOVER_WITH.call(self._local, (lost, items))
        except InvalidArgument:
            if await PLAN_REBUILD.call(self._local, lost) is not None:
                raise  # Otherwise the nodes have rebuilt etcd by themselves meanwhile.

    async def _plan(
        self, without: Sequence[str], mirror: Client | None = None, *, is_first: bool = False
    ) -> tuple[RecoveryPlan, Mapping[str, bytes], dict[str, Client]]:
        """Return the plan, the control records, and the nodes by address. Without a `mirror`, it waits for new drives.

        The survey must be newer than the records, or the drives of a node that has just started look outdated. A drive that
        registers between the two can cause an obstacle, so that needs a second look.
        """
        deadline, obstacle = monotonic() + _SETTLE_S, ""
        while True:
            saved, is_mirror = await fetch_saved(mirror or self._local, is_own=mirror is not None)
            content = decode_saved(saved).content
            surveys, silent = await self._survey_all()
            found = [*surveys.values()]
            for file, name in ((f, f"{s.address} {f.path}") for s in found for f in s.files):
                for partition in self._unreadable.get(name, ()):
                    file.logs.pop(partition, None)
            plan = plan_recovery(content, found, silent, without, validates=is_first)
            is_unsure = (
                plan.is_settling
                or plan.obstacle not in {"", obstacle}
                or (is_mirror and not is_first)
            )
            if mirror is not None or not is_unsure or monotonic() >= deadline:
                return plan, content, {s.address: c for c, s in surveys.items()}
            obstacle, is_first = plan.obstacle, False
            await asyncio.sleep(_SETTLE_POLL_S)

    async def _survey_all(self) -> tuple[dict[Client, NodeSurvey], list[str]]:
        """Return the surveys, the local one first, and the addresses of the nodes that do not respond."""
        local = await SURVEY.call(self._local, None)
        responses, errors = await SURVEY.broadcast(self._peers, None)
        for peer, error in errors.items():
            if is_unknown_method(error):
                raise error  # The command falls back to what older releases can do.
            if peer.is_connected:
                raise InvalidArgument(f"{peer.address} is running, but did not respond: {error}")
        surveys: dict[Client, NodeSurvey] = {self._local: local}
        surveys.update(responses.items())
        return surveys, [peer.address for peer in errors]

    async def _recover_catalog(
        self, etcd: Recovered | None, without: Sequence[str], begun: RecoveryReport
    ) -> RecoveryReport:
        """Run the steps that need a working etcd. `begun` is the first plan."""
        restarts = None
        while restarts is None:
            plan, content, clients = await _retry(partial(self._plan, without))
            report = _report(etcd, plan, None).including(begun).including(pending_report(content))
            if plan.obstacle or not (plan.has_changes or PENDING_KEY in content):
                return report
            _log.warning(
                "catalog_recovery_started",
                partitions=len(plan.catalog.restarts),
                lost=report.lost_nodes,
            )
            await _retry(partial(self._control.put, PENDING_KEY, msgspec.json.encode(report)))
            await _retry(partial(self._give_up_nodes, plan))
            for address, file in plan.to_set_aside:
                await _retry(partial(_SET_ASIDE.call, clients[address], file))
            if not plan.to_set_aside:
                restarts = await self._restart(plan, clients)
        if report.changes_catalog:
            await _retry(partial(self._assign_leaders, restarts))
            await _retry(partial(OPEN_BUCKETS.call, self._local, None))
        await _retry(partial(self._complete, report))
        _log.warning("catalog_recovery_finished")
        return report

    async def _complete(self, report: RecoveryReport) -> None:
        """Keep the outcome for `cluster status`, and for a command that is repeated because it has missed the response."""
        now = SystemClock().now()
        if report.empty_partitions:
            emptied = msgspec.json.encode((now, report.empty_partitions))
            await self._control.put(EMPTIED_KEY, emptied)
        completed = msgspec.json.encode(msgspec.structs.replace(report, completed_at=now))
        for node in report.expelled_nodes:
            await self._control.put(EXPELLED + node, completed)
        await self._control.delete(PENDING_KEY)

    async def _restart(
        self, plan: RecoveryPlan, clients: Mapping[str, Client]
    ) -> dict[PartitionId, Restart] | None:
        """Force the planned replicas. Return those that continue the partitions, or None if a copy was unreadable."""
        epochs: dict[ReplicaId, dict[PartitionId, Epoch]] = {}
        for partition, (replica, epoch) in plan.catalog.restarts.items():
            epochs.setdefault(replica, {})[partition] = epoch
        restarts = dict(plan.catalog.restarts)
        for name in sorted(epochs, key=lambda name: name not in plan.copies):
            address, file = plan.files[name]
            if name not in plan.copies:
                await _retry(partial(FORCE.call, clients[address], {name: epochs[name]}))
                continue
            replica, unreadable = await _retry(
                partial(IMPORT.call, clients[address], (file.path, epochs[name]))
            )
            if unreadable:
                self._unreadable.setdefault(name, []).extend(unreadable)
                return None
            restarts |= {each: Restart(replica, epoch) for each, epoch in epochs[name].items()}
        return restarts

    async def _give_up_nodes(self, plan: RecoveryPlan) -> None:
        def removed(record: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(record, out=REMOVED)

        for node in plan.expelled:
            await self._control.put(EXPELLED + node, b"", expected_revision=0)
        for record in plan.removed:
            await record_node(self._control, record.node_id, removed)
            if self._remove_etcd_member is not None:
                await self._remove_etcd_member(record.address)
        with suppress(PlacementError):  # Only witnesses survive. A replacement publishes the ring.
            await open_rings(self._control, ())

    async def _assign_leaders(self, restarts: Mapping[PartitionId, Restart]) -> None:
        assignments = LeaderAssignments(self._control)
        await assignments.load()
        await assignments.assign(
            {partition: each.replica for partition, each in restarts.items()},
            above={partition: each.epoch for partition, each in restarts.items()},
        )


async def _shard_loss(plan: RecoveryPlan, clients: Mapping[str, Client]) -> ShardLoss | None:
    """Have each partition counted in its most advanced catalog file."""
    if not any(plan.lost_slots.values()):
        return None
    requests: dict[str, dict[str, list[PartitionId]]] = {}
    for partition, (address, file) in plan.sources.items():
        requests.setdefault(address, {}).setdefault(file.path, []).append(partition)
    total = ShardLoss(by_node=dict.fromkeys(sorted(filter(None, plan.lost_slots.values())), 0))

    async def add(address: str, files: dict[str, list[PartitionId]]) -> None:
        try:
            loss = await _COUNT.call(clients[address], (files, dict(plan.lost_slots)))
        except ObjstoreError:
            loss = ShardLoss(uncounted_partitions=sum(map(len, files.values())))
        total.objects += loss.objects
        total.is_estimate |= loss.is_estimate
        total.uncounted_partitions += loss.uncounted_partitions
        for node, count in loss.by_node.items():
            total.by_node[node] += count

    await asyncio.gather(*(add(*request) for request in requests.items()))
    return total


async def emptied_partitions(control: ControlStore) -> list[Problem]:
    """Report for a week that a recovery has restarted partitions empty, because no check can find their objects."""
    for item in await control.list(EMPTIED_KEY):
        at, count = msgspec.json.decode(item.value, type=tuple[int, int])
        if SystemClock().now() < at + _EMPTIED_SHOWN_MS:
            text = (
                f"`cluster recover` restarted {counted(count, 'metadata partition')} empty within the last 7 days. "
                "Their objects are lost and no longer listed: restore them from a backup."
            )
            return [Problem(name="recovery", text=text)]
    return []


def _with_missing_mirrors(
    etcd: Recovered, plan: RecoveryPlan, emptied: Collection[str]
) -> Recovered:
    """Correct the list of nodes that may have the only copy of a change.

    A client's change is acknowledged when half of the data nodes have it. A drained node is not one of them.
    """
    missing = {*emptied, *etcd.not_heard}
    if missing <= {node.address for node in plan.drained}:
        missing.clear()
    return msgspec.structs.replace(etcd, not_heard=tuple(sorted(missing)))


def _before_changes(planned: RecoveryReport, emptied: Mapping[NodeId, str]) -> RecoveryReport:
    """Return the first pending record. It counts no partitions, because the catalog is planned again before it changes.

    An obstacle postpones the expulsions, but the replacements delete the records of the `emptied` nodes all the same.
    """
    nodes = {**planned.expelled_nodes, **emptied} if planned.obstacle else planned.expelled_nodes
    return msgspec.structs.replace(
        planned, forced_partitions=0, empty_partitions=0, copies=(), expelled_nodes=nodes
    )


def _first_items(
    begun: RecoveryReport, plan: RecoveryPlan, control: Mapping[str, bytes]
) -> dict[str, bytes]:
    """Return the items that a rebuilt etcd must have from the start. There are none if the rebuild is the only step."""
    if not (plan.has_changes or begun.expelled_nodes or PENDING_KEY in control):
        return {}
    keys = [] if plan.obstacle else [EXPELLED + node for node in plan.expelled]
    expulsions = {key: b"" for key in keys if key not in control}
    return {PENDING_KEY: msgspec.json.encode(begun), **expulsions}


def _completed_earlier(
    command: RecoverCommand, plan: RecoveryPlan, control: Mapping[str, bytes]
) -> RecoveryReport:
    """Return the report of the recovery that has already given up the named nodes. Raises `InvalidArgument` if there is none."""
    if command.without and not plan.spared:
        for report in reversed(completed_reports(control)):
            if all(any(is_named(at, name) for at in report.addresses) for name in command.without):
                return msgspec.structs.replace(report, is_dry_run=command.is_dry_run)
    raise InvalidArgument(
        "etcd and every metadata partition have a majority: there is nothing to recover. "
        "To remove a lost node, use `objstore-node cluster remove`"
    )


def _report(etcd: Recovered | None, plan: RecoveryPlan, loss: ShardLoss | None) -> RecoveryReport:
    restarts, empty = plan.catalog.restarts.values(), len(plan.catalog.empty)
    copies = {str(each.replica) for each in restarts if each.replica in plan.copies}
    return RecoveryReport(
        **msgspec.structs.asdict(etcd or Recovered(source="", items=0, not_heard=())),
        rebuilds_etcd=etcd is not None,
        forced_partitions=len(restarts) - empty,
        empty_partitions=empty,
        lost_nodes=tuple(sorted({record.address for record in plan.removed})),
        obstacle=plan.obstacle,
        copies=tuple(sorted(copies)),
        shard_loss=loss,
        expelled_nodes=dict(plan.expelled),
        has_all_writes=plan.has_all_writes,
    )


async def _retry(step: Callable[[], Awaitable[T]]) -> T:
    """Repeat an idempotent step until it succeeds. Raises `Unavailable`, which the command reports as an unfinished change."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + _STEP_S
    while True:
        try:
            return await step()
        except ObjstoreError as error:
            if clock() >= deadline:
                raise Unavailable(f"the recovery is incomplete: {error}") from error
            await asyncio.sleep(_RETRY_S)
