"""The commands `report status` and `report start`, for access logs and inventory."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import command_group, hidden_alias
from objstore.cli.output import echo, echo_response, format_size
from objstore.model.plural import counted

__all__ = ["report", "reports"]

_POLL_S: Final = 0.5


report: Final = command_group(
    "report",
    "Show the status of access logs and inventory, or start a report. Configure both with any S3 client or in the console.",
    "report status photos",
)


@admin_command(
    report,
    "status",
    "Show the access log and the inventory reports of a bucket.\n\nExits with 1 if a delivery is failing.",
    "report status photos",
    reads=True,
)
@click.argument("bucket")
async def status(client: api.Client, /, *, bucket: str, is_json: bool) -> int:
    log = await api.get(client, api.AccessLogStatus, "access-log", bucket=bucket)
    found = await api.get(client, api.InventoryStatuses, "inventories", bucket=bucket)
    target = f"s3://{log.target_bucket}/{log.target_prefix}"
    lines = [f"Access log: {target if log.enabled else 'disabled'}"]
    if log.error:
        lines.append(f"  Failing since {log.failing_since}: {log.error}")
    inventory_lines: list[str] = []
    for inventory in found.inventories:
        inventory_lines += _lines(inventory)
    lines += inventory_lines or ["Inventory: not configured"]
    echo_response({"access_log": log, **api.raw(found)}, lines, is_json=is_json)
    return 1 if log.error or any(inventory.error for inventory in found.inventories) else 0


@admin_command(
    report,
    "start",
    "Start an inventory report now, or retry a failing one.",
    "report start photos daily --wait",
)
@click.argument("bucket")
@click.argument("name", metavar="ID")
@click.option("--wait", is_flag=True, help="Wait for the report. Exit with 1 if it fails.")
async def run(client: api.Client, /, *, bucket: str, name: str, wait: bool, is_json: bool) -> int:
    inventory = await api.post(
        client, api.InventoryStatus, "inventories/run", bucket=bucket, id=name
    )
    if wait:
        await client.run_job("inventory", f"{bucket}/{name}")
    elif client.has_store_open:
        echo("The server is stopped, so the report starts with it. --wait runs it now.", err=True)
    while wait and inventory.state == "running":
        await asyncio.sleep(_POLL_S)
        found = await api.get(client, api.InventoryStatuses, "inventories", bucket=bucket)
        rows = {one.id: row for one, row in api.rows(found, "inventories", found.inventories)}
        deleted = {"state": "disabled", "error": "The configuration was deleted."}
        inventory = api.decode(api.InventoryStatus, rows.get(name, api.raw(inventory) | deleted))
    echo_response(inventory, _lines(inventory), is_json=is_json)
    return 1 if inventory.state in {"failing", "disabled"} else 0


def _lines(inventory: api.InventoryStatus) -> Iterator[str]:
    progress = f", {counted(inventory.rows, 'row')} so far" if inventory.rows else ""
    detail = f", next run at {inventory.next_run}" if inventory.next_run else progress
    yield f"Inventory {inventory.id}: {inventory.state}{detail}"
    if inventory.error:
        yield f"  {inventory.error}"
    if last := inventory.last:
        yield f"  Last report: {counted(last.rows, 'row')}, {format_size(last.bytes)}, at {last.finished}"
        yield f"  Manifest: s3://{last.manifest_bucket}/{last.manifest_key}"


report.add_command(hidden_alias(report.commands["start"], "run"))
reports = hidden_alias(report, "reports")
