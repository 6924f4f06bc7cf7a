"""The command `objstore-node capacity`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.options import Parsed, json_option
from objstore.cli.output import echo_response, format_size, scheme_text, suggest
from objstore.config.quantities import parse_size
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.health.planner import Choice
    from objstore.model.reports.fault_tolerance import LossLimits

__all__ = ["capacity", "parse_node"]

_NODES_MAX: Final = 64
_DRIVES_MAX: Final = 1024
_CATALOG_DRIVES_MAX: Final = 16
_EMPTY_MAX: Final = 0.05
_DRIVES: Final = re.compile(r"(?:([0-9]{1,4})\s*x)?(.{0,40})", re.IGNORECASE | re.DOTALL)
_HELP: Final = """Plan a store: show the usable capacity and the survived losses of each choice of `objstore-node tolerance`.

No server is needed. One node is a standalone server. The figures are those of a new store.
The capacity is for objects above 512 KiB, until one drive is full.
`--survive two-nodes` protects only object data against the loss of two nodes. `tolerance 2` also protects the metadata.

\b
Examples:
  objstore-node capacity --nodes 4 --drives 4 --drive-size 8TB
  objstore-node capacity --drives 12 --drive-size 16TB
  objstore-node capacity --node 4x8TB@a --node 4x8TB@b --node 2x16TB,1x4TB@c
"""


def _size(text: str) -> int:
    try:
        size = parse_size(text)
        if 10**8 <= size <= 10**15:
            return size
    except ValueError:
        pass
    raise ValueError(
        "is not a drive size from 100MB to 1000TB; use a unit such as GB, TB, GiB or TiB"
    )


@click.command(help=_HELP, short_help="Show the usable capacity of a planned layout.")
@click.option("--nodes", type=click.IntRange(1, _NODES_MAX), help="Equal nodes.  [default: 1]")
@click.option("--drives", type=click.IntRange(1, _DRIVES_MAX), help="Drives in each.  [default: 1]")
@click.option(
    "--drive-size",
    type=Parsed("SIZE", _size),
    help="The size of each drive, such as 8TB or 900GiB.",
)
@click.option(
    "--node",
    "listed",
    multiple=True,
    metavar="COUNTxSIZE[,...][@ZONE]",
    help="One further node, with its drives and its zone. Repeatable.",
)
@click.option(
    "--catalog-drives",
    type=click.IntRange(0, _CATALOG_DRIVES_MAX),
    default=0,
    help="SSDs in each node that hold only the catalog. They add no capacity.  [default: 0]",
)
@json_option
def capacity(
    nodes: int | None,
    drives: int | None,
    drive_size: int | None,
    listed: Sequence[str],
    catalog_drives: int,
    *,
    is_json: bool,
) -> None:
    import msgspec  # noqa: PLC0415 - `--help` does not need it

    from objstore.health.planner import PlannedNode, plan_capacity  # noqa: PLC0415 - the same
    from objstore.placement import ONE_ZONE  # noqa: PLC0415 - the same

    if drive_size is None and (nodes or drives or not listed):
        raise click.UsageError("give --drive-size, or describe each node with --node")
    try:
        equal = [] if drive_size is None else [((drive_size,) * (drives or 1), "")]
        parsed = [*equal * (nodes or 1), *map(parse_node, listed)]
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    sizes = [size for node, _ in parsed for size in node]
    if len(parsed) > _NODES_MAX or len(sizes) > _DRIVES_MAX:
        raise click.UsageError(
            f"a plan can have at most {_NODES_MAX} nodes and {_DRIVES_MAX} drives"
        )
    choices = plan_capacity(
        [PlannedNode(node, zone or ONE_ZONE, catalog_drives) for node, zone in parsed]
    )
    totals = {"nodes": len(parsed), "drives": len(sizes), "raw_bytes": sum(sizes)}
    heading = (
        f"{counted(len(parsed), 'node')}, {counted(len(sizes), 'drive')}, {_both(sum(sizes))} raw"
    )
    response = {**totals, "choices": msgspec.to_builtins(choices)}
    echo_response(response, [heading, "", *_lines(choices)], is_json=is_json)


def parse_node(text: str) -> tuple[tuple[int, ...], str]:
    """Return the drive sizes and the zone of `4x8TB,2x4TB@rack-1`. Raises `ValueError`."""
    groups, at, zone = (part.strip() for part in text.partition("@"))
    sizes: list[int] = []
    for group in groups.split(","):
        found = _DRIVES.fullmatch(group.strip())
        count = int(found[1] or 1) if found else 0
        if not found or not 0 < count <= _DRIVES_MAX - len(sizes) or (at and not zone):
            raise ValueError(
                f"--node {text!r} is not like 4x8TB or 2x8TB,1x4TB@ZONE, with 1 to {_DRIVES_MAX} drives"
            )
        try:
            sizes += [_size(found[2])] * count
        except ValueError as error:
            raise ValueError(f"{found[2]!r} {error}") from error
    return tuple(sizes), zone


def _both(size: int) -> str:
    return f"{format_size(size, is_decimal=True)} ({format_size(size)})"


def _lines(choices: Sequence[Choice]) -> Iterator[str]:
    for number, one in enumerate(choices, 1):
        title = f"Option {number}{' (default)' if one.is_default else ''}"
        command = (
            suggest("tolerance", survive=one.data)
            if one.data
            else suggest("tolerance", one.tolerance)
        )
        if not (one.scheme and one.capacity and one.survives and one.protection):
            yield f"{title}: not possible, because `{command}` {one.reason}."
            continue
        yield f"{title}: {scheme_text(one.scheme)}, {one.bytes_per_byte:.2f} bytes on disk per byte"
        yield f"  Usable:         {_both(one.capacity.usable_bytes)}"
        empty = 1 - one.capacity.utilization
        if empty > _EMPTY_MAX:
            yield f"                  {empty:.0%} of the raw space stays empty when {one.capacity.first_full[0]} is full"
        small = one.protection.small_bytes_per_byte
        medium = one.protection.medium_bytes_per_byte
        yield f"  Small objects:  {small:.2f} bytes per byte up to 128 KiB, {medium:.2f} up to 512 KiB"
        yield f"  Data survives:  {_survived(one.survives)}"
        yield f"  Lost drives:    {one.protection.text()}"
        if text := one.protection.catalog_text():
            yield f"  Catalog:        {text}"
        if one.tolerance > 1:
            yield "  Metadata:       survives two failed nodes or drives at once, and all requests keep working"
        elif one.survives.nodes is not None:
            yield "  Metadata:       two failed nodes at once can stop requests and lose the newest changes"
        yield f"  Choose with:    {command}"
    yield ""
    yield "Leave free space for each drive's reserve, and for the rebuild of a lost drive or node."


def _survived(limits: LossLimits) -> str:
    """Describe the losses that the data survives, and the next larger ones that it does not."""
    counts = {"zone": limits.zones, "node": limits.nodes, "drive": limits.drives}
    losses = {kind: counted(one.count, kind) for kind, one in counts.items() if one and one.count}
    is_one_node = limits.nodes is not None and limits.nodes.count == 1
    if is_one_node and limits.drives_after_node and limits.drives_after_node.count > 0:
        losses["node"] += f" and then {counted(limits.drives_after_node.count, 'drive')}"
    text = f"the loss of any {', or '.join(losses.values())}" if losses else "no drive failure"
    fatal = []
    if is_one_node:
        fatal.append("two nodes")
    if limits.zones and "zone" not in losses:
        fatal.append("a zone")
    return text + (f"; NOT of {' or '.join(fatal)}" if fatal else "")
