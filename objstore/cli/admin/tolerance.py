"""The command `objstore-node tolerance`."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from objstore.cli.admin.command import admin_command
from objstore.cli.output import echo, echo_json, format_size

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["report_lines", "tolerance"]

_FULL: Final = 0.9


@admin_command(
    click.Group(),
    "tolerance",
    "Show the losses that the store survives, or choose them.\n\n"
    "With LOSSES 2, any two nodes, or any two drives of a standalone server, can fail while all requests keep working. "
    "That needs five of them. The choice applies to the whole store, and existing data is converted in the background. "
    "It also raises the feature level to 3, after which you cannot roll back to an older release.\n\n"
    "--survive chooses what the object data of a cluster survives, and so the space that it takes. On four nodes with four "
    "drives each, a byte takes 1.33 bytes with `node`, 1.5 with `node+drive` and 3 with `two-nodes`. The first two raise the "
    "feature level to 4. Run the command again after adding nodes to get the best code for them.",
    "  objstore-node tolerance\n  objstore-node tolerance --survive node+drive --dry-run\n"
    "  objstore-node tolerance 2 --dry-run\n  objstore-node tolerance 2",
    reads=lambda given: given["losses"] is None,
)
@click.argument("losses", metavar="[LOSSES]", type=click.IntRange(1, 2), required=False)
@click.option(
    "--survive",
    type=click.Choice(["node", "node+drive", "two-nodes"]),
    help="What object data must survive: the loss of a node, of a node and then a drive, or of two nodes.",
)
@click.option("--dry-run", is_flag=True, help="Show the new layout, and change nothing.")
async def tolerance(
    client: AdminClient, losses: int | None, *, survive: str | None, dry_run: bool, is_json: bool
) -> None:
    if losses is None and survive is None:
        response = await client.api("GET", "tolerance")
        lines = report_lines(response)
    else:
        losses = losses or (await client.api("GET", "tolerance"))["tolerance"]
        # An older server rejects the key `data`.
        request = {"tolerance": losses, "is_dry_run": dry_run} | (
            {"data": survive} if survive else {}
        )
        response = await client.api("PUT", "tolerance", request)
        lines = _plan_lines(response, is_dry_run=dry_run)
    if is_json:
        echo_json(json.dumps(response, indent=2))
        return
    for line in lines:
        echo(line)


def report_lines(report: Mapping[str, Any]) -> Iterator[str]:
    import msgspec  # noqa: PLC0415 - `--help` does not need it

    from objstore.model.fault_tolerance import FaultTolerance  # noqa: PLC0415 - the same

    return msgspec.convert(report, FaultTolerance).lines()


def _plan_lines(plan: Mapping[str, Any], *, is_dry_run: bool) -> Iterator[str]:
    data = f", data {plan['data']}" if plan.get("data") and plan["tolerance"] == 1 else ""
    yield f"Tolerance {plan['tolerance']}{data}: up to {plan['catalog_replicas']} catalog replicas; {plan['scheme']}."
    yield from plan["lines"]
    if plan["rewrites_data"]:
        if previous := plan.get("previous_scheme"):
            yield f"Before: {previous}."
        old, new = plan.get("previous_usable_bytes"), plan.get("usable_bytes")
        if old and new and old != new:
            change = f"{'grows' if new > old else 'shrinks'} by {format_size(abs(new - old))}"
            yield f"The usable capacity {change} ({new / old - 1:+.0%})."
        advice = " Check that they fit."
        if old and new and (used := plan.get("used_share")) is not None:
            after = used * old / new
            advice = f" If they hold only large objects, the drives go from {used:.0%} to {after:.0%} full."
            if after > max(used, _FULL):
                advice += " That does not fit, and the rebalance would stall: add drives first."
        yield "The scheme changes, so the rebalancer rewrites existing objects." + advice
    if level := plan.get("new_feature_level"):
        yield (
            f"This raises the feature level to {level}, after which you cannot roll back to an older release."
            if is_dry_run
            else f"The feature level is now {level}, so you cannot roll back to an older release."
        )
    yield (
        "Nothing was changed."
        if is_dry_run
        else "Run `objstore-node tolerance` to see what is survived so far."
    )
