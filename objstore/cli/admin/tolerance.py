"""The command `objstore-node tolerance`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.output import echo_response, format_size, with_store

__all__ = ["tolerance"]

_FULL: Final = 0.9
_RAISES_LEVEL: Final = (
    "This raises the feature level to {}, after which you cannot roll back to an older release."
)


@admin_command(
    click.Group(),
    "tolerance",
    "Show the losses that the store survives, or choose them.\n\n"
    "A choice applies to the whole store, and existing data is converted in the background. Choose by what may fail:\n\n"
    "Two drives: with `--drives 2`, any two of six or more drives can fail, also in a cluster of three or four nodes. The "
    "catalog gets five replicas, and small objects as much parity as large ones. That is the default of a new store.\n\n"
    "Two nodes: with LOSSES 2, any two nodes, or any two drives of a standalone server, can fail while all requests keep "
    "working. That needs five of them.\n\n"
    "Nodes, for object data only: --survive trades space for protection in a cluster. On four nodes with four drives each, a "
    "byte takes 1.33 bytes with `node`, 1.5 with `node+drive` and 3 with `two-nodes`. Run the command again after adding nodes "
    "to get the best code for them.\n\n"
    "LOSSES 2 raises the feature level to 3, `node` and `node+drive` raise it to 4, and `--drives 2` to 5. Afterwards, you "
    "cannot roll back to an older release.",
    "tolerance",
    "tolerance --drives 2",
    "tolerance 2 --dry-run",
    "tolerance --survive node+drive --dry-run",
    reads=lambda given: not (given["losses"] or given["survive"] or given["drives"]),
)
@click.argument("losses", metavar="[LOSSES]", type=click.IntRange(1, 2), required=False)
@click.option(
    "--survive",
    type=click.Choice(["node", "node+drive", "two-nodes"]),
    help="What object data must survive: the loss of a node, of a node and then a drive, or of two nodes.",
)
@click.option(
    "--drives",
    type=click.IntRange(1, 2),
    metavar="N",
    help="How many drives may fail at the same time.",
)
@click.option("--dry-run", is_flag=True, help="Show the new layout, and change nothing.")
@yes_option
async def tolerance(
    client: api.Client,
    losses: int | None,
    *,
    survive: str | None,
    drives: int | None,
    dry_run: bool,
    is_json: bool,
) -> None:
    if losses is None:
        report = await api.get(client, api.FaultTolerance, "tolerance")
        if not (survive or drives):
            echo_response(report, map(with_store, report.lines()), is_json=is_json)
            return
        losses = report.tolerance
    # An older server rejects the keys `data` and `drives`.
    given = {"tolerance": losses, "data": survive, "drives": drives}
    request = {key: value for key, value in given.items() if value}
    if not dry_run and will_ask():
        plan = await api.put(client, api.TolerancePlan, "tolerance", **request, is_dry_run=True)
        if plan.new_feature_level:
            confirm(_RAISES_LEVEL.format(plan.new_feature_level))
    plan = await api.put(client, api.TolerancePlan, "tolerance", **request, is_dry_run=dry_run)
    echo_response(plan, _plan_lines(plan, is_dry_run=dry_run), is_json=is_json)


def _plan_lines(plan: api.TolerancePlan, *, is_dry_run: bool) -> Iterator[str]:
    data = f", data {plan.data}" if plan.data and plan.tolerance == 1 else ""
    yield f"Tolerance {plan.tolerance}{data}: up to {plan.catalog_replicas} catalog replicas; {plan.scheme}."
    yield from plan.lines
    if plan.rewrites_data and not plan.rewrites_large_objects:
        yield "The rebalancer rewrites objects of up to 512 KiB. Larger objects stay where they are."
    elif plan.rewrites_data:
        if previous := plan.previous_scheme:
            yield f"Before: {previous}."
        old = plan.previous_usable_bytes
        new = plan.usable_bytes
        if old and new and old != new:
            change = f"{'grows' if new > old else 'shrinks'} by {format_size(abs(new - old))}"
            yield f"The usable capacity {change} ({new / old - 1:+.0%})."
        advice = " Check that they fit."
        used = plan.used_share
        if old and new and used is not None:
            after = used * old / new
            advice = f" If they hold only large objects, the drives go from {used:.0%} to {after:.0%} full."
            if after > max(used, _FULL):
                advice += " That does not fit, and the rebalance would stall: add drives first."
        yield "The scheme changes, so the rebalancer rewrites existing objects." + advice
    if level := plan.new_feature_level:
        yield (
            _RAISES_LEVEL.format(level)
            if is_dry_run
            else f"The feature level is now {level}, so you cannot roll back to an older release."
        )
    yield (
        "Nothing was changed."
        if is_dry_run
        else with_store("Run `objstore-node tolerance` to see what is survived so far.")
    )
