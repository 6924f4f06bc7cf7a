"""The commands `warehouse add`, `list`, `show`, `rollback` and `disable`, for Iceberg warehouses."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.pitr import change_lines
from objstore.cli.admin.warehouse_files import SettingsFile, filled
from objstore.cli.admin.warehouse_keys import warehouse_user, warn_of_derived_keys, working_keys
from objstore.cli.errors import RequestError
from objstore.cli.options import RespondingPath, command_group, duration, hidden_alias
from objstore.cli.output import echo, echo_response, restrict_output_file, suggest, with_store

__all__ = ["warehouse"]

_CLIENTS: Final = {
    "pyiceberg": "PyIceberg: save as .pyiceberg.yaml in your home or working directory",
    "duckdb": "DuckDB",
    "spark": "Spark 4.1",
    "clickhouse": "ClickHouse",
    "trino": "Trino: save as etc/catalog/NAME.properties",
}
_ONE_PARTITION: Final = (
    b"<CreateBucketConfiguration><Tags><Tag><Key>objstore:partitions</Key><Value>1</Value></Tag></Tags>"
    b"</CreateBucketConfiguration>"
)
"""Such a bucket is consistent even in a cluster backup that cannot read all partitions at one moment."""
_client_option: Final = click.option(
    "--client", "only", type=click.Choice(list(_CLIENTS)), help="Give only this client's settings."
)


warehouse: Final = command_group(
    "warehouse",
    "Keep Apache Iceberg tables in a bucket. The server is the REST catalog of each warehouse.",
    "warehouse add lake",
    "warehouse show lake",
)


@admin_command(
    warehouse,
    "add",
    "Make a bucket an Iceberg warehouse, and print the settings for its clients.\n\n"
    "Creates the bucket if it is missing, and the user iceberg-BUCKET, who can use only this warehouse. Run the command "
    "again to get the same keys, or to change the settings. It raises the feature level to 3, after which you cannot "
    "roll back to an older release.",
    "warehouse add lake",
    "warehouse add lake --client pyiceberg --output .pyiceberg.yaml",
    "warehouse add lake --no-user --credential-duration 1h",
)
@click.argument("bucket")
@click.option(
    "--credential-duration",
    "seconds",
    type=duration(900, 7 * 86_400, is_whole=True),
    help="Lifetime of the S3 credentials that clients get for a table.  [default: 12h]",
)
@click.option("--credential-hours", type=click.FloatRange(0.25, 168), hidden=True)
@click.option("--no-user", is_flag=True, help="Create no user, and print placeholders for keys.")
@click.option(
    "--new-key",
    is_flag=True,
    help="Add a key for the user. The earlier one works until you remove it.",
)
@_client_option
@click.option(
    "--output",
    type=RespondingPath(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Save the settings of --client in a file that only you can read. Keys in it that work are kept, and so are "
    "PyIceberg's other catalogs.",
)
async def create(  # noqa: PLR0913 - its options
    client: api.Client,
    /,
    *,
    bucket: str,
    seconds: int | None,
    credential_hours: float | None,
    no_user: bool,
    new_key: bool,
    only: str | None,
    output: Path | None,
    is_json: bool,
) -> None:
    if output is not None and only is None:
        raise click.UsageError("--output needs --client.")
    if new_key and no_user:
        raise click.UsageError("--new-key and --no-user exclude each other.")
    prints_keys = not no_user if output is None else is_json
    is_redirected = prints_keys and restrict_output_file()
    seconds = seconds or (round(credential_hours * 3600) if credential_hours else None)
    status = await _turn_on(client, bucket, seconds)
    template = _settings(status, only) if only else ""
    saved = None if output is None else SettingsFile(output, only or "", template)
    user = None if saved is None or new_key else await working_keys(client, *saved.keys())
    if user is None and not no_user:
        user = await warehouse_user(
            client, status, is_required=bool(only or is_redirected), adds_key=new_key
        )
    note = "Replace ACCESS_KEY and SECRET_KEY with the keys of a user who may use the bucket."
    if user is not None:
        note = f"The settings contain the keys of the user {user['name']}. Keep them private."
        status.clients.update({name: filled(text, user) for name, text in status.clients.items()})
    if saved is not None:
        saved.write(status.clients[only or ""])
        note += f" They are in {output}."
    if not is_json:
        echo(f"The bucket {bucket} is a warehouse. {note}", err=only is not None)
    document = api.raw(status) | {"clients": status.clients, "user": user}
    echo_response(document, () if saved else _settings_lines(status, only), is_json=is_json)
    await warn_of_derived_keys(client, bucket)


async def _turn_on(client: api.Client, bucket: str, seconds: int | None) -> api.WarehouseStatus:
    try:
        return await api.put(client, api.WarehouseStatus, _path(bucket), credential_seconds=seconds)
    except RequestError as error:
        if error.code != "NoSuchBucket":
            raise
    await client.bucket("PUT", bucket, body=_ONE_PARTITION)
    return await api.put(client, api.WarehouseStatus, _path(bucket), credential_seconds=seconds)


@admin_command(warehouse, "list", "List the warehouses.", "warehouse list", reads=True)
async def list_warehouses(client: api.Client, /, *, is_json: bool) -> None:
    found = await api.get(client, api.Warehouses, "warehouses")
    echo_response(found, found.buckets, is_json=is_json)
    if not (found.buckets or is_json):
        echo(with_store("No warehouses. `objstore-node warehouse add BUCKET` makes one."), err=True)


@admin_command(
    warehouse,
    "show",
    "Show the namespaces, tables and views of a warehouse, and the settings for its clients.",
    "warehouse show lake",
    reads=True,
)
@click.argument("bucket")
@_client_option
async def show(client: api.Client, /, *, bucket: str, only: str | None, is_json: bool) -> None:
    status = await api.get(client, api.WarehouseStatus, _path(bucket))
    if only and not is_json:
        echo("Replace ACCESS_KEY and SECRET_KEY. `warehouse add` fills them in.", err=True)
    lines = chain(() if only else _content_lines(status), _settings_lines(status, only))
    echo_response(status, lines, is_json=is_json)
    await warn_of_derived_keys(client, bucket)


@admin_command(
    warehouse,
    "rollback",
    "Return one table or view to the state that it has in a bucket snapshot. Other tables are not changed.\n\n"
    "It brings back the files that were deleted or overwritten since, deletes none, and checks that none is missing. "
    "It takes a snapshot with which you can undo it. "
    "The table may have been dropped or renamed. Stop its writers first: a commit meanwhile makes the rollback fail. "
    "If the command is interrupted, repeat it. Write a dot within a name as `\\.`. "
    "It raises the feature level to 4, or to 5 for files outside the table's location. "
    ""
    "Exit code: 0 the table is as in the snapshot; 1 otherwise.",
    "warehouse rollback lake shop.orders --snapshot nightly --dry-run",
)
@click.argument("bucket")
@click.argument("table", metavar="NAMESPACE.TABLE")
@click.option("--snapshot", required=True, metavar="NAME", help="Name or ID of a bucket snapshot.")
@click.option(
    "--allow-incomplete",
    is_flag=True,
    help="Roll back even if a file of the table is missing or cannot be checked.",
)
@click.option("--dry-run", is_flag=True, help="Check and report the changes, without making them.")
async def rollback(
    client: api.Client, /, *, bucket: str, table: str, is_json: bool, **request: Any
) -> int:
    *levels, name = (one.replace(r"\.", ".") for one in re.split(r"(?<!\\)\.", table))
    if not levels:
        raise click.UsageError("Name the table as NAMESPACE.TABLE.")
    request |= {"namespace": "\x1f".join(levels), "name": name}
    if not request["allow_incomplete"]:
        del request["allow_incomplete"]  # Older servers reject the field.
    reported: set[tuple[str, str]] = set()
    while True:
        found = await api.post(client, api.TableRollback, f"{_path(bucket)}/rollback", **request)
        if found.state != "running":
            break
        request["id"] = found.id
        for run in found.restores:
            if (run.id, "") not in reported:
                echo(f"Restoring {run.prefix} (restore {run.id})", err=True)
                await client.run_job("restore", run.id)
            if run.error and (run.id, run.error) not in reported:
                echo(run.error, err=True)
            reported |= {(run.id, ""), (run.id, run.error)}
    echo_response(found, _rollback_lines(found, bucket, table), is_json=is_json)
    if found.error:
        hint = " The option is --allow-incomplete." if "incomplete rollback" in found.error else ""
        echo(f"RollbackFailed: {found.error}{hint}", err=True)
    return 0 if found.state == "done" else 1


@admin_command(
    warehouse,
    "remove",
    "Make a warehouse an ordinary bucket again.\n\n"
    "No object or user is deleted, and `warehouse add` brings the tables back. Do this before you empty or delete the bucket.",
    "warehouse remove lake",
)
@click.argument("bucket")
async def disable(client: api.Client, /, *, bucket: str, is_json: bool) -> None:
    found = api.decode(api.WarehouseRemoved, await client.api("DELETE", _path(bucket)))
    line = f"The bucket {bucket} is not a warehouse. Nothing was changed."
    if found.was_warehouse:
        line = f"The bucket {bucket} is no longer a warehouse. Its objects were kept."
    echo_response(found, [line], is_json=is_json)


def _path(bucket: str) -> str:
    return f"warehouses/{quote(bucket, safe='')}"


def _settings(status: api.WarehouseStatus, name: str) -> str:
    if name not in status.clients:
        raise RequestError("NotImplemented", f"This server version has no settings for {name}.")
    return status.clients[name]


def _settings_lines(status: api.WarehouseStatus, only: str | None) -> Iterator[str]:
    for name in [only] if only else status.clients:
        if only is None:
            yield from ("", f"# {_CLIENTS.get(name, name)}")
        yield from _settings(status, name).splitlines()


def _content_lines(status: api.WarehouseStatus) -> Iterator[str]:
    yield f"Catalog: {status.uri}"
    yield f"Vended credentials last {status.credential_seconds / 3600:g} h."
    for namespace in status.namespaces:
        yield f"{'.'.join(namespace.levels)}: {', '.join(namespace.tables) or '(no tables)'}"
        if namespace.views:
            yield f"  Views: {', '.join(namespace.views)}"
    for location in status.unfinished_purges:
        yield f"Unfinished purge: {location}"


def _rollback_lines(found: api.TableRollback, bucket: str, table: str) -> Iterator[str]:
    for run in found.restores:
        yield from change_lines(run)
        if run.error:
            yield run.error
    before = ".".join(level.replace(".", r"\.") for level in found.previous_name or ())
    undo = found.undo_snapshot
    if found.state == "done":
        yield (
            f"Before: {before} at {found.previous_metadata_location}"
            if before
            else "Before: dropped"
        )
        yield f"After:  {table} at {found.metadata_location}"
    if found.dry_run:
        yield "This dry run changed nothing."
    elif not undo:
        yield "Nothing was changed."
    else:
        yield f"No file was deleted. Snapshot {undo} keeps the bucket as it was before. Delete it to free its space."
        if found.state == "done" and before:
            yield f"To undo the rollback: {suggest('warehouse rollback', bucket, before, snapshot=undo)}"
        elif found.state == "done":
            yield "To undo the rollback, drop the table again."


warehouse.add_command(hidden_alias(warehouse.commands["add"], "create"))
warehouse.add_command(hidden_alias(warehouse.commands["remove"], "disable"))
