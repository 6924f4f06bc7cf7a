"""The server side of `objstore-node cluster recover`: restores a majority for etcd and for every metadata partition.

    1. survey the catalog files of all nodes, and plan         a dry run ends here; nodes that wait in startup take part
    2. rebuild etcd if it has no majority                      `recovery`
    3. record that a catalog recovery is pending
    4. expel the lost nodes and mark them removed              `expulsion`; before any history diverges from theirs
    5. make one survivor the only voter of each partition      `catalog_recovery`
    6. assign these replicas as leaders, and reopen buckets
    7. delete the pending record

Every step is idempotent, so the command can be repeated after a crash at any point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import apsw
import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import REMOVED, NodeRecord, record_node
from objstore.cluster.ring_builder import PlacementError
from objstore.consensus import Epoch, ReplicaId
from objstore.membership.catalog_recovery import Restart
from objstore.membership.control_backup import decode_saved
from objstore.membership.expulsion import EXPELLED
from objstore.membership.local_replicas import FORCE, OPEN_BUCKETS
from objstore.membership.recovery import PLAN_REBUILD, RECOVER, Recovered, fetch_saved, is_named
from objstore.membership.recovery_plan import NodeSurvey, RecoveryPlan, plan_recovery
from objstore.metadata.replicas.leader_assignments import LeaderAssignments
from objstore.metadata.replicas.log import LogEnd, log_ends
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.model.errors import InvalidArgument, ObjstoreError, Unavailable
from objstore.model.names import NodeId, PartitionId
from objstore.replication.data_rings import open_rings
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.storage.layout import read_identity

__all__ = ["RECOVER_CLUSTER", "ClusterRecovery", "RecoverCommand", "RecoveryReport", "ThisNode"]

PENDING_KEY: Final = "recovery/pending"
"""Exists from step 3 to step 7. Its value is the JSON of the `RecoveryReport`."""
_STEP_S: Final = 180.0
"""How long a step is retried, for example while a survivor finishes its startup."""
_RETRY_S: Final = 0.2

_log = structlog.get_logger("objstore.cluster")


class RecoverCommand(msgspec.Struct, frozen=True):
    """The arguments of `cluster recover`."""

    without: tuple[str, ...] = ()
    """The permanently lost nodes, by address."""
    is_dry_run: bool = False


class RecoveryReport(Recovered, frozen=True, kw_only=True):
    """What a recovery does or did. The inherited fields are empty unless it `rebuilds_etcd`."""

    is_dry_run: bool = False
    rebuilds_etcd: bool = True
    forced_partitions: int = 0
    """Metadata partitions that lost their majority, and continue from a surviving replica."""
    empty_partitions: int = 0
    """Metadata partitions that lost all replicas, and restart empty."""
    lost_nodes: tuple[str, ...] = ()
    """The nodes that are marked removed."""
    obstacle: str = ""
    """Why the catalog is not recovered although it needs to be, and the remedy."""

    @property
    def changes_catalog(self) -> bool:
        return bool(self.forced_partitions or self.empty_partitions)

    @property
    def is_complete(self) -> bool:
        """Whether everything that was acknowledged is known to be present."""
        return not (self.not_heard or self.backup_at or self.changes_catalog or self.obstacle)


RECOVER_CLUSTER: Final = Method[RecoverCommand, RecoveryReport]("cluster.recover", 1_800.0)
SURVEY: Final = Method[None, NodeSurvey]("recovery.survey", 30.0)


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

    def register(self) -> None:
        self._local.router.register(SURVEY, lambda _: asyncio.to_thread(self._survey))
        self._local.router.register(RECOVER_CLUSTER, self._serve)

    async def close(self) -> None:
        """Cancel a recovery in progress."""
        if self._running is not None and not self._running.done():
            self._running.cancel()
            await asyncio.wait([self._running])

    def _survey(self) -> NodeSurvey:
        """Read the files, because the replica stores are not open while the node waits for etcd. Blocks."""
        logs: dict[ReplicaId, dict[PartitionId, LogEnd]] = {}
        for directory in self._local.directories:
            with suppress(ObjstoreError, apsw.Error, OSError):  # The plan treats it as offline.
                if (identity := read_identity(directory)) is not None:
                    with closing(open_catalog_reader(directory / CATALOG_FILE_NAME)) as file:
                        logs[ReplicaId(identity.drive_id)] = log_ends(file)
        return NodeSurvey(self._local.address, self._local.node_id, logs)

    async def _serve(self, command: RecoverCommand) -> RecoveryReport:
        """Run the recovery in its own task, so that it continues if the command disconnects."""
        if self._running is not None and not self._running.done():
            raise InvalidArgument("a recovery is already in progress on this node")
        self._running = asyncio.get_running_loop().create_task(self._recover(command))
        return await asyncio.shield(self._running)

    async def _recover(self, command: RecoverCommand) -> RecoveryReport:
        surveys, silent = await self._survey_all()
        lost = [each for each in silent if any(is_named(each, name) for name in command.without)]
        etcd = await PLAN_REBUILD.call(self._local, lost)
        source = next(c for c, s in surveys.items() if etcd is None or s.address == etcd.source)
        content = decode_saved((await fetch_saved(source, is_own=etcd is not None))[0]).content
        plan = plan_recovery(content, list(surveys.values()), silent, command.without)
        report = _report(etcd, plan, content.get(PENDING_KEY))
        if etcd is None and (plan.obstacle or not report.changes_catalog):
            raise InvalidArgument(
                plan.obstacle
                or "etcd and every metadata partition have a majority: there is nothing to recover. "
                "To remove a lost node, use `objstore-node cluster remove`"
            )
        if command.is_dry_run:
            return msgspec.structs.replace(report, is_dry_run=True)
        if etcd is not None:
            await RECOVER.call(self._local, lost)
        if report.changes_catalog and not plan.obstacle:
            await self._recover_catalog(plan, report, surveys)
        return report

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
        self, plan: RecoveryPlan, report: RecoveryReport, surveys: Mapping[Client, NodeSurvey]
    ) -> None:
        restarts = plan.catalog.restarts
        _log.warning("catalog_recovery_started", partitions=len(restarts), lost=report.lost_nodes)
        await _retry(partial(self._control.put, PENDING_KEY, msgspec.json.encode(report)))
        await _retry(partial(self._give_up_nodes, plan))
        for client, survey in surveys.items():
            request: dict[ReplicaId, dict[PartitionId, Epoch]] = {}
            for partition, (replica, epoch) in restarts.items():
                if replica in survey.logs:
                    request.setdefault(replica, {})[partition] = epoch
            if request:
                await _retry(partial(FORCE.call, client, request))
        await _retry(partial(self._assign_leaders, restarts))
        await _retry(partial(OPEN_BUCKETS.call, self._local, None))
        await _retry(partial(self._control.delete, PENDING_KEY))
        _log.warning("catalog_recovery_finished")

    async def _give_up_nodes(self, plan: RecoveryPlan) -> None:
        def removed(record: NodeRecord) -> NodeRecord:
            return msgspec.structs.replace(record, out=REMOVED)

        for node in plan.expelled:
            await self._control.put(EXPELLED + node, b"")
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


def _report(etcd: Recovered | None, plan: RecoveryPlan, pending: bytes | None) -> RecoveryReport:
    """Describe the plan. The losses of a `pending` recovery are included, because its command may never have reported them."""
    empty = len(plan.catalog.empty)
    total = len(plan.catalog.restarts)
    lost = {record.address for record in plan.removed}
    if pending is not None:
        earlier = msgspec.json.decode(pending, type=RecoveryReport)
        empty = max(empty, earlier.empty_partitions)
        total = max(total, earlier.empty_partitions + earlier.forced_partitions)
        lost.update(earlier.lost_nodes)
    return RecoveryReport(
        **msgspec.structs.asdict(etcd or Recovered(source="", items=0, not_heard=())),
        rebuilds_etcd=etcd is not None,
        forced_partitions=total - empty,
        empty_partitions=empty,
        lost_nodes=tuple(sorted(lost)),
        obstacle=plan.obstacle,
    )


async def _retry(step: Callable[[], Awaitable[object]]) -> None:
    """Repeat an idempotent step until it succeeds. Raises `Unavailable`, which the command reports as an unfinished change."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + _STEP_S
    while True:
        try:
            await step()
        except ObjstoreError as error:
            if clock() >= deadline:
                raise Unavailable(f"the recovery is incomplete: {error}") from error
            await asyncio.sleep(_RETRY_S)
        else:
            return
