"""The report of `cluster recover`, which is also its progress record in the control store (docs/formats/recovery.md)."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from objstore.cluster.control.keys import EXPELLED, PENDING_KEY
from objstore.etcd.recovery.rebuild import Recovered
from objstore.model.names import NodeId

__all__ = ["RecoveryReport", "ShardLoss", "completed_reports", "pending_report"]


class ShardLoss(msgspec.Struct, kw_only=True):
    """The number of objects, versions and open uploads that cannot be read without some nodes."""

    objects: int = 0
    by_node: dict[str, int] = {}
    """How many of them have shards on each of these nodes, by address."""
    is_estimate: bool = False
    uncounted_partitions: int = 0


class RecoveryReport(Recovered, frozen=True, kw_only=True):
    """What a recovery does or did. The inherited fields are empty unless this run or an interrupted one rebuilds etcd."""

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
    copies: tuple[str, ...] = ()
    """The quarantined, outdated or misplaced catalog files from which partitions continue."""
    shard_loss: ShardLoss | None = None
    """What becomes unreadable without the expelled nodes. None if there are none, or if an older release made the plan."""
    expelled_nodes: dict[NodeId, str] = msgspec.field(default_factory=dict)
    """The address of each node to expel, by ID. A replacement deletes the node's record, so a repeated run needs this list."""
    has_all_writes: bool = False
    """Whether the forced partitions are known to have every acknowledged write."""
    completed_at: int = 0
    """The time in ms at which an earlier run completed this recovery, or 0."""

    @property
    def changes_catalog(self) -> bool:
        return bool(self.forced_partitions or self.empty_partitions)

    @property
    def may_lack_writes(self) -> bool:
        return bool(self.forced_partitions) and not self.has_all_writes

    @property
    def is_complete(self) -> bool:
        """Whether everything that was acknowledged is known to be present."""
        loss = self.shard_loss or ShardLoss()
        lacks_records = self.not_heard or self.backup_at
        lacks_entries = self.may_lack_writes or self.empty_partitions or self.obstacle
        return not (lacks_records or lacks_entries or loss.objects or loss.uncounted_partitions)

    @property
    def addresses(self) -> set[str]:
        """The addresses of the nodes that the recovery gives up."""
        return {*self.lost_nodes, *self.expelled_nodes.values()} - {""}

    def including(self, earlier: RecoveryReport | None) -> RecoveryReport:
        """Add the losses of an `earlier` plan of the same recovery. A later plan cannot see what was already given up."""
        if earlier is None:
            return self
        empty = max(self.empty_partitions, earlier.empty_partitions)
        total = max(each.empty_partitions + each.forced_partitions for each in (self, earlier))
        return msgspec.structs.replace(
            self,
            source=self.source or earlier.source,
            items=self.items or earlier.items,
            not_heard=tuple(sorted({*self.not_heard, *earlier.not_heard})),
            backup_at=self.backup_at or earlier.backup_at,
            forced_partitions=total - empty,
            empty_partitions=empty,
            lost_nodes=tuple(sorted({*self.lost_nodes, *earlier.lost_nodes})),
            copies=tuple(sorted({*self.copies, *earlier.copies})),
            shard_loss=_larger(earlier.shard_loss, self.shard_loss),
            has_all_writes=self.has_all_writes and earlier.has_all_writes,
        )


def _larger(earlier: ShardLoss | None, later: ShardLoss | None) -> ShardLoss | None:
    if earlier is None or (later is not None and later.objects > earlier.objects):
        return later
    return earlier


def pending_report(control: Mapping[str, bytes]) -> RecoveryReport | None:
    """Return the report of the unfinished recovery in the content of a control store."""
    value = control.get(PENDING_KEY)
    return None if value is None else msgspec.json.decode(value, type=RecoveryReport)


def completed_reports(control: Mapping[str, bytes]) -> list[RecoveryReport]:
    """Return the reports of the completed recoveries that expelled a node, oldest first. Releases up to 0.5.0 store none."""
    values = {value for key, value in control.items() if key.startswith(EXPELLED) and value}
    reports = [msgspec.json.decode(value, type=RecoveryReport) for value in values]
    return sorted(reports, key=lambda report: report.completed_at)
