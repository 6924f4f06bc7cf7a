"""The fault tolerance report: how many further losses a store survives now, and which components set each limit."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

__all__ = ["COMPONENTS", "FaultTolerance", "LossLimit", "LossLimits"]

_COLUMNS: Final = {
    "nodes": ("NODES", "EXCEEDED"),
    "drives": ("DRIVES", "EXCEEDED"),
    "data_drives": ("DATA DRIVES ALONE", "EXCEEDED"),
    "catalog_drives": ("CATALOG DRIVES ALONE", "EXCEEDED"),
    "zones": ("ZONES", "EXCEEDED"),
    "drives_after_node": ("DRIVES AFTER A NODE", "-"),
}
"""The heading of each limit, and its text for -1."""
COMPONENTS: Final = {
    "catalog": "the catalog (object metadata)",
    "control store": "the control store (bucket and user records)",
    "coordinator": "the coordinator (failover)",
    "data": "object data",
    "etcd": "etcd (bucket and user records)",
}
"""The words for each value of `limited_by`."""


class LossLimit(msgspec.Struct, frozen=True):
    """The losses of one kind that are survived."""

    count: int
    """Any this many can be lost at once, in addition to those that are offline. -1 if too many are offline already."""
    limited_by: tuple[str, ...]
    """The components that one more loss can break: `catalog`, `data`, `etcd`, `coordinator` or `control store`.

    Empty if there is nothing more of that kind to lose.
    """

    def text(self, negative: str) -> str:
        return (
            f"{negative if self.count < 0 else self.count} ({', '.join(self.limited_by) or 'all'})"
        )


class LossLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The losses that one guarantee survives. Each of the first three limits assumes no further loss of another kind."""

    nodes: LossLimit | None
    """Null on a standalone server."""
    drives: LossLimit
    zones: LossLimit | None
    """Null unless the nodes are in several zones."""
    drives_after_node: LossLimit | None = None
    """The drives that can fail after any one node has failed; -1 if no node can be lost. Null on a standalone server."""
    data_drives: LossLimit | None = None
    """The limit if only data drives fail; `drives` holds for any mix of roles. Null unless catalog drives hold replicas."""
    catalog_drives: LossLimit | None = None
    """The limit if only catalog drives fail. Null unless they hold replicas."""


class FaultTolerance(msgspec.Struct, frozen=True, kw_only=True):
    """The losses that the store survives now."""

    tolerance: int
    """The number of simultaneous losses that the operator has chosen to survive: 1 or 2."""
    no_data_loss: LossLimits
    """Everything that was acknowledged still exists, although serving it may need `cluster recover`."""
    reads: LossLimits
    """All objects can be read and listed."""
    writes: LossLimits
    """Objects of any size can be written, and buckets and IAM records can be changed."""
    is_lower_bound: bool = False
    """Data is being moved or repaired, or a network link is cut. The store may survive more than is reported."""
    is_reached: bool = True
    """False while a store that is laid out for tolerance 2 does not survive two losses."""
    notes: tuple[str, ...] = ()
    data: str | None = None
    """What object data is meant to survive: `node`, `node+drive` or `two-nodes`. Null on a standalone server."""
    older_writes: LossLimits | None = None
    """Like `no_data_loss`, for writes that finished a minute before the loss, and so have reached all their drives."""
    drive_tolerance: int = 1
    """2 if the store is laid out to keep working without any two drives."""
    is_redundancy_lowered: bool = False
    """`notes` warns that the last change of nodes or scheme lowers the redundancy. A brief health report does not check this."""

    def lines(self) -> Iterator[str]:
        """Yield the table that the command `tolerance` prints, with its legend."""
        older = {"without losing older writes": self.older_writes} if self.older_writes else {}
        guarantees = {
            "without losing data": self.no_data_loss,
            **older,
            "with all reads working": self.reads,
            "with all writes working": self.writes,
        }
        kinds = [kind for kind in _COLUMNS if getattr(self.reads, kind)]
        rows = [["", *(_COLUMNS[kind][0] for kind in kinds)]]
        for name, limits in guarantees.items():
            rows.append([name, *(getattr(limits, kind).text(_COLUMNS[kind][1]) for kind in kinds)])
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        bound = " at least" if self.is_lower_bound else ""
        goal = "" if self.data in {None, "two-nodes"} else f", data {self.data}"
        yield f"Tolerance {self.tolerance}{goal}. The store survives{bound} this many more failures:"
        for row in rows:
            yield "  " + "  ".join(map(str.ljust, row, widths)).rstrip()
        shown = [getattr(of, kind) for of in guarantees.values() for kind in kinds]
        names = sorted({name for limit in shown for name in limit.limited_by})
        parts = ", ".join(COMPONENTS.get(name, name) for name in names)
        yield f"The parentheses name the parts that one further failure can affect: {parts}."
        if older:
            yield "Older writes finished at least 1 minute before the failure, and so have reached all their drives."
        if any(cell.startswith("EXCEEDED") for row in rows for cell in row):
            yield "EXCEEDED means that too many drives or nodes are offline or full already."
        yield from self.notes
