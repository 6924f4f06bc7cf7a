"""Renders the table of survived failures in docs/redundancy.md from the capacity planner.

`make docs` writes it, and a test checks it. The rest of the page is maintained by hand and copied unchanged.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from objstore.health.loss_limits import Voters, serving_limit
from objstore.health.planner import PlannedNode, plan_capacity
from objstore.model.errors import InvariantError, check
from objstore.model.plural import counted
from objstore.replication.quorums import Kind, Place, Quorum

__all__ = ["redundancy_page"]

_DRIVES_BY_NODES: Final = {1: (1, 2, 3, 4, 6, 8, 12), 3: (1, 4), 4: (1, 4), 5: (1, 4)}
_DRIVE_BYTES: Final = 8 * 10**12
_TABLE: Final = re.compile(r"(^## Survived failures\n(?:[^|#\n].*\n|\n)*)(?:\|.*\n)+", re.MULTILINE)
_HEADER: Final = (
    "| Nodes | Drives in each | All requests keep working without | Writes older than a minute survive the loss of"
    " | Bytes per byte: small, medium, large |\n|---|---|---|---|---|\n"
)


def redundancy_page(page: str) -> str:
    """Return the page with the current table in place of the one that it has."""
    rows = (_row(nodes, drives) for nodes, each in _DRIVES_BY_NODES.items() for drives in each)
    page, count = _TABLE.subn(lambda found: found[1] + _HEADER + "".join(rows), page)
    check(count == 1, "the page needs a table under the heading 'Survived failures'")
    return page


def _row(nodes: int, drives: int) -> str:
    choices = plan_capacity([PlannedNode((_DRIVE_BYTES,) * drives)] * nodes)
    default = next(choice for choice in choices if choice.is_default)
    data, protection = default.survives, default.protection
    if data is None or protection is None:
        raise InvariantError("the default choice must be possible")
    serving, kept = [protection.drives_without_outage], [protection.drives_without_loss]
    if data.nodes and data.drives_after_node:
        # The metadata ring spreads the replicas of each partition evenly over the nodes.
        replicas = tuple(Place(str(n), str(n % nodes)) for n in range(protection.catalog_replicas))
        catalog = Voters("catalog", len(replicas), replicas, replicas)
        limits: dict[Kind, int] = {
            "node": data.nodes.count,
            "drive_after_node": data.drives_after_node.count,
        }
        for kind, limit in limits.items():
            serving.append(min(limit, serving_limit(catalog, kind)))
            kept.append(min(limit, Quorum(replicas, 1).limit(kind)))
    costs = (
        protection.small_bytes_per_byte,
        protection.medium_bytes_per_byte,
        default.bytes_per_byte,
    )
    space = ", ".join(f"{cost:.3g}" for cost in costs)
    return f"| {nodes} | {drives} | {_losses(*serving)} | {_losses(*kept)} | {space} |\n"


def _losses(drives: int, nodes: int = 0, drives_after_node: int = 0) -> str:
    """Name the largest losses, and omit those that they imply."""
    losses = [counted(drives, "drive")] if drives > nodes else []
    if nodes == 1 and drives_after_node > 0:
        losses.append(f"1 node and then {counted(drives_after_node, 'drive')}")
    elif nodes:
        losses.append(counted(nodes, "node"))
    return ", or ".join(losses) or "no drive"


if __name__ == "__main__":
    path = Path("docs/redundancy.md")
    path.write_text(redundancy_page(path.read_text(encoding="utf-8")), encoding="utf-8")
