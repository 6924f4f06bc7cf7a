"""The commands `warehouse create`, `list`, `show` and `disable`, for Iceberg warehouses."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin.commands import admin_command
from objstore.cli.errors import RequestError
from objstore.cli.options import json_option
from objstore.cli.output import echo, echo_json

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["warehouse"]

_CLIENTS: Final = {
    "pyiceberg": "PyIceberg: save as .pyiceberg.yaml in your home or working directory",
    "duckdb": "DuckDB",
    "spark": "Spark 4.1",
}
_ONE_PARTITION: Final = (
    b"<CreateBucketConfiguration><Tags><Tag><Key>objstore:partitions</Key><Value>1</Value></Tag></Tags>"
    b"</CreateBucketConfiguration>"
)
"""Such a bucket is consistent even in a cluster backup that cannot read all partitions at one moment."""
_OBJECT_ACTIONS: Final = (
    *("s3:GetObject", "s3:PutObject", "s3:DeleteObject"),
    *("s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
)


@click.group(short_help="Keep Apache Iceberg tables in a bucket.")
def warehouse() -> None:
    """Keep Apache Iceberg tables in a bucket. The server is the REST catalog of each warehouse.

    \b
    Examples:
      objstore-node warehouse create lake
      objstore-node warehouse show lake
    """  # noqa: D301 - what click reads


@admin_command(
    warehouse,
    "create",
    "Make a bucket an Iceberg warehouse, and print the settings for PyIceberg, DuckDB and Spark.\n\n"
    "Creates the bucket if it is missing, and the user iceberg-BUCKET, who can use only this warehouse. Its secret key is "
    "printed once. Run the command again to change the settings. It raises the feature level to 3, after which you cannot "
    "roll back to an older release.",
    "  objstore-node warehouse create lake\n  objstore-node warehouse create lake --no-user --credential-hours 1",
)
@click.argument("bucket")
@click.option(
    "--credential-hours",
    type=click.FloatRange(0.25, 168),
    metavar="HOURS",
    help="Lifetime of the S3 credentials that clients get for a table.  [default: 12]",
)
@click.option("--no-user", is_flag=True, help="Create no user, and print placeholders for keys.")
@click.option(
    "--client",
    "only",
    type=click.Choice(list(_CLIENTS)),
    help="Print only this client's settings, so that you can redirect them to a file.",
)
@json_option
async def create(
    client: AdminClient,
    /,
    *,
    bucket: str,
    credential_hours: float | None,
    no_user: bool,
    only: str | None,
    is_json: bool,
) -> None:
    seconds = None if credential_hours is None else round(credential_hours * 3600)
    try:
        status = await client.api("PUT", _path(bucket), {"credential_seconds": seconds})
    except RequestError as error:
        if error.code != "NoSuchBucket":
            raise
        await client.bucket("PUT", bucket, body=_ONE_PARTITION)
        status = await client.api("PUT", _path(bucket), {"credential_seconds": seconds})
    user = None if no_user else await _new_user(client, status)
    note = "Replace ACCESS_KEY and SECRET_KEY with the keys of a user who may use the bucket."
    if user is not None:
        note = f"The settings contain the keys of the new user {user['name']}. The secret key is not shown again."
        for name, text in status["clients"].items():
            with_key = text.replace("ACCESS_KEY", user["access_key"])
            status["clients"][name] = with_key.replace("SECRET_KEY", user["secret_key"])
    if is_json:
        echo_json(json.dumps(status | {"user": user}, indent=2))
        return
    echo(f"The bucket {bucket} is a warehouse. {note}", err=only is not None)
    if only is None:
        _print_settings(status)
    else:
        _print_lines(status["clients"][only])


async def _new_user(client: AdminClient, status: Any) -> dict[str, str] | None:
    """Return None if the user exists, or if the bucket belongs to another account."""
    identity = await client("sts", "GetCallerIdentity")
    if identity.findtext(".//Account") != status["owner_account"]:
        return None
    name, arn = f"iceberg-{status['bucket']}"[:64], f"arn:aws:s3:::{status['bucket']}"
    try:
        await client("iam", "CreateUser", UserName=name)
    except RequestError as error:
        if error.code != "EntityAlreadyExists":
            raise
        advice = f"`objstore-node key add {name}` adds a key."
        policies = await client("iam", "ListUserPolicies", UserName=name)
        if "iceberg" not in [one.text for one in policies.iterfind(".//member")]:
            advice = (
                "It lacks the policy of this command, so an earlier run may have been interrupted. "
                f"If it is unused, run `objstore-node user remove {name}` and repeat this command."
            )
        echo(f"The user {name} exists. {advice}", err=True)
        return None
    statements = [
        {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetBucketLocation"], "Resource": arn},
        {"Effect": "Allow", "Action": _OBJECT_ACTIONS, "Resource": f"{arn}/*"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    await client("iam", "PutUserPolicy", UserName=name, PolicyName="iceberg", PolicyDocument=policy)
    key = await client("iam", "CreateAccessKey", UserName=name)
    return {
        "name": name,
        "access_key": key.findtext(".//AccessKeyId") or "",
        "secret_key": key.findtext(".//SecretAccessKey") or "",
    }


@admin_command(warehouse, "list", "List the warehouses.", "  objstore-node warehouse list")
@json_option
async def list_warehouses(client: AdminClient, /, *, is_json: bool) -> None:
    response = await client.api("GET", "warehouses")
    if is_json:
        echo_json(json.dumps(response, indent=2))
        return
    for name in response["buckets"]:
        echo(name)
    if not response["buckets"]:
        echo("No warehouses. `objstore-node warehouse create BUCKET` makes one.", err=True)


@admin_command(
    warehouse,
    "show",
    "Show the namespaces and tables of a warehouse, and the settings for its clients.",
    "  objstore-node warehouse show lake",
)
@click.argument("bucket")
@json_option
async def show(client: AdminClient, /, *, bucket: str, is_json: bool) -> None:
    status = await client.api("GET", _path(bucket))
    if is_json:
        echo_json(json.dumps(status, indent=2))
        return
    echo(f"Catalog: {status['uri']}")
    echo(f"Vended credentials last {status['credential_seconds'] / 3600:g} h.")
    for namespace in status["namespaces"]:
        echo(f"{'.'.join(namespace['levels'])}: {', '.join(namespace['tables']) or '(no tables)'}")
    for location in status["unfinished_purges"]:
        echo(f"Unfinished purge: {location}")
    _print_settings(status)


@admin_command(
    warehouse,
    "disable",
    "Make a warehouse an ordinary bucket again.\n\n"
    "No object or user is deleted, and `warehouse create` brings the tables back. Do this before you empty or delete the bucket.",
    "  objstore-node warehouse disable lake",
)
@click.argument("bucket")
async def disable(client: AdminClient, /, *, bucket: str) -> None:
    if (await client.api("DELETE", _path(bucket)))["was_warehouse"]:
        echo(f"The bucket {bucket} is no longer a warehouse. Its objects were kept.")
    else:
        echo(f"The bucket {bucket} is not a warehouse. Nothing was changed.")


def _path(bucket: str) -> str:
    return f"warehouses/{quote(bucket, safe='')}"


def _print_settings(status: Any) -> None:
    for name, title in _CLIENTS.items():
        echo("")
        echo(f"# {title}")
        _print_lines(status["clients"][name])


def _print_lines(text: str) -> None:
    for line in text.splitlines():
        echo(line)
