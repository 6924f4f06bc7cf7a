"""The commands `report status` and `report start`, for access logs and inventory."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import click

from objstore.cli.admin.command import admin_command
from objstore.cli.options import hidden_alias
from objstore.cli.output import echo, echo_json, format_size
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["report", "reports"]

_POLL_S: Final = 0.5


@click.group(short_help="Show the status of access logs and inventory, or start a report.")
def report() -> None:
    """Show the status of access logs and inventory, or start a report. Configure both with any S3 client or in the console.

    \b
    Examples:
      objstore-node report status photos
    """  # noqa: D301 - what click reads


@admin_command(
    report,
    "status",
    "Show the access log and the inventory reports of a bucket.\n\nExits with 1 if a delivery is failing.",
    "  objstore-node report status photos",
    reads=True,
)
@click.argument("bucket")
async def status(client: AdminClient, /, *, bucket: str, is_json: bool) -> int:
    log = await client.api("GET", "access-log", query={"bucket": bucket})
    inventories = await _inventories(client, bucket)
    if is_json:
        echo_json(json.dumps({"access_log": log, "inventories": inventories}, indent=2))
    else:
        target = f"s3://{log['target_bucket']}/{log['target_prefix']}"
        echo(f"Access log: {target if log['enabled'] else 'disabled'}")
        if log["error"]:
            echo(f"  Failing since {log['failing_since']}: {log['error']}")
        for inventory in inventories:
            _show(inventory)
        if not inventories:
            echo("Inventory: not configured")
    return int(any(one["error"] for one in (log, *inventories)))


@admin_command(
    report,
    "start",
    "Start an inventory report now, or retry a failing one.",
    "  objstore-node report start photos daily --wait",
)
@click.argument("bucket")
@click.argument("name", metavar="ID")
@click.option("--wait", is_flag=True, help="Wait for the report. Exit with 1 if it fails.")
async def run(client: AdminClient, /, *, bucket: str, name: str, wait: bool, is_json: bool) -> int:
    import asyncio  # noqa: PLC0415 - `--help` does not need it

    inventory = await client.api("POST", "inventories/run", {"bucket": bucket, "id": name})
    if wait:
        await client.run_job("inventory", f"{bucket}/{name}")
    elif client.has_store_open:
        echo("The server is stopped, so the report starts with it. --wait runs it now.", err=True)
    while wait and inventory["state"] == "running":
        await asyncio.sleep(_POLL_S)
        deleted = inventory | {"state": "disabled", "error": "The configuration was deleted."}
        inventory = {one["id"]: one for one in await _inventories(client, bucket)}.get(
            name, deleted
        )
    if is_json:
        echo_json(json.dumps(inventory, indent=2))
    else:
        _show(inventory)
    return int(inventory["state"] in {"failing", "disabled"})


async def _inventories(client: AdminClient, bucket: str) -> Any:
    return (await client.api("GET", "inventories", query={"bucket": bucket}))["inventories"]


def _show(inventory: dict[str, Any]) -> None:
    state, last = inventory["state"], inventory["last"]
    if inventory["next_run"]:
        state += f", next run at {inventory['next_run']}"
    elif inventory["rows"]:
        state += f", {counted(inventory['rows'], 'row')} so far"
    echo(f"Inventory {inventory['id']}: {state}")
    if inventory["error"]:
        echo(f"  {inventory['error']}")
    if last is not None:
        size = format_size(last["bytes"])
        echo(f"  Last report: {counted(last['rows'], 'row')}, {size}, at {last['finished']}")
        echo(f"  Manifest: s3://{last['manifest_bucket']}/{last['manifest_key']}")


report.add_command(hidden_alias(report.commands["start"], "run"))
reports = hidden_alias(report, "reports")
