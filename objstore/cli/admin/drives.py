"""The commands `drive list` and `drive retire`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.options import command_group
from objstore.cli.output import echo_response, format_size, with_store
from objstore.model.drive_roles import CATALOG_ROLE

__all__ = ["drive", "drive_lines"]

drive: Final = command_group(
    "drive", "List the drives of all nodes, or retire one.", "drive list", "drive retire /mnt/d"
)


@admin_command(
    drive,
    "list",
    "List the drives of all nodes, and what happens next to those that are offline or retired.",
    "drive list",
    reads=True,
)
async def list_drives(client: api.Client, *, is_json: bool) -> None:
    cluster = await api.get(client, api.Cluster, "cluster")
    document = {"drives": [*api.raw(cluster)["drives"], *api.raw(cluster).get("released", ())]}
    echo_response(document, map(with_store, drive_lines(cluster, with_ids=True)), is_json=is_json)


def drive_lines(cluster: api.Cluster, *, with_ids: bool = False) -> Iterator[str]:
    for one in (*cluster.drives, *cluster.released):
        state = f"{format_size(one.free_bytes)} of {format_size(one.size_bytes)} free"
        if not one.size_bytes:
            state = "free space unknown, because it has not responded"
        if one in cluster.released:
            state = "retired"
        elif not one.is_up or one.is_full:
            state = f"FULL (space or inodes): {state}" if one.is_up else f"OFFLINE: {one.cause}"
        elif one.slowness:
            state = f"SLOW: {one.slowness}; {state}"
        role = " (catalog drive)" if one.role == CATALOG_ROLE else ""
        yield f"{(one.drive_id or one.slot) if with_ids else ''}  {one.directory}{role}  {state}"
        if one.next_step:
            yield f"    {one.next_step}"


@admin_command(
    drive,
    "retire",
    "Move all data off a failed or working drive, without a replacement.\n\n"
    "DRIVE is an ID from `drive list`, a directory, or NODE:DIRECTORY. The command fails if the other drives cannot hold the "
    "data. `drive list` shows when the drive can be pulled. Its node then starts with or without it.",
    "drive retire /mnt/d --dry-run",
    "drive retire 10.0.0.2:/mnt/d",
    "drive retire 10.0.0.2:/mnt/d --undo",
)
@click.argument("name", metavar="DRIVE")
@click.option("--undo", is_flag=True, help="Use a retired drive again.")
@click.option("--dry-run", is_flag=True, help="Show the effect, and change nothing.")
@yes_option
async def retire(
    client: api.Client, name: str, *, undo: bool, dry_run: bool, is_json: bool
) -> None:
    post = partial(api.post, client, api.RetirePlan, "drives/retire", drive=name, undo=undo)
    if not (dry_run or undo) and will_ask():
        confirm(_effect(await post(is_dry_run=True)))
    plan = await post(is_dry_run=dry_run)
    lines = [f"{plan.directory} gets data again whenever it is online." if undo else _effect(plan)]
    if dry_run:
        lines.append("Nothing was changed.")
    elif not undo:
        lines.append(with_store("`objstore-node drive list` shows when it can be pulled."))
    echo_response(plan, lines, is_json=is_json)


def _effect(plan: api.RetirePlan) -> str:
    if plan.role == CATALOG_ROLE and plan.sole_catalog_directory:
        return (
            f"The catalog replicas move off {plan.directory}. "
            f"The catalog falls from {plan.previous_catalog_replicas} copies to one, in {plan.sole_catalog_directory}: "
            "if that drive fails, you need a backup. To keep the copies, add another drive."
        )
    if plan.role == CATALOG_ROLE:
        return f"The catalog replicas move off {plan.directory}, to other catalog drives or to the data drives."
    text = f"All data moves off {plan.directory}. Afterwards: {plan.scheme}."
    if plan.scheme != plan.previous_scheme:
        text += f" Before: {plan.previous_scheme}."
    if plan.rewrites_data:
        text += " The rebalancer rewrites existing objects."
    return text
