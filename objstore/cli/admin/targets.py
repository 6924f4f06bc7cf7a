"""The command group `target`: the addresses to which buckets can send events and replicas."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response
from objstore.config.text import decode, plain

__all__ = ["target"]

_FILE_BYTES_MAX: Final = 256 * 1024


target: Final = command_group(
    "target",
    "Manage the targets of notifications and replication. Bucket owners refer to a target by its ARN.",
    "target add thumbnails webhook https://hooks.example.com/events",
    "target list",
)


@admin_command(
    target,
    "add",
    "Add a target and print its ARN.\n\nKIND is webhook, nats, redis, amqp, mqtt, kafka or s3.",
    "target add jobs nats nats://nats:4222 -o subject=uploads",
    "target add site-b s3 https://b.example.com -o access_key=KEY --option-file secret_key=secret.txt",
)
@click.argument("name")
@click.argument("kind")
@click.argument("address", metavar="URL")
@click.option(
    "-o", "--option", "values", multiple=True, metavar="NAME=VALUE", help="Option (repeatable)."
)
@click.option(
    "--option-file",
    "files",
    multiple=True,
    metavar="NAME=FILE",
    help="Option whose value is in a file, such as a secret or `ca` (repeatable).",
)
@click.option("--replace", is_flag=True, help="Replace a target of the same name.")
async def add(
    client: api.Client,
    /,
    *,
    values: Sequence[str],
    files: Sequence[str],
    is_json: bool,
    **new: Any,
) -> None:
    new["url"] = new.pop("address")
    options = dict(map(_pair, values)) | {name: _read(file) for name, file in map(_pair, files)}
    added = await api.post(client, api.TargetStatus, "targets", **new, options=options)
    echo_response(added, [added.arn], is_json=is_json)
    if added.error:
        echo(f"The target was added, but it is offline: {added.error}", err=True)


@admin_command(
    target,
    "list",
    "List the targets, and check that each accepts a connection.",
    "target list",
    reads=True,
)
async def list_targets(client: api.Client, *, is_json: bool) -> None:
    found = await api.get(client, api.Targets, "targets")
    document = {"targets": api.raw(found)["targets"]}
    echo_response(document, map(_target_line, found.targets), is_json=is_json)


@admin_command(
    target,
    "test",
    "Send a test event to a target, or try the requests of replication on an S3 target.\n\n"
    "It stores no object there, and names what the replicas will lack. Exit code: 0 accepted; 1 failed.",
    "target test thumbnails",
    "target test site-b --bucket photos",
    reads=True,
)
@click.argument("name")
@click.option(
    "--bucket", metavar="BUCKET", help="Remote bucket to try.  [default: those of the rules]"
)
async def test(client: api.Client, name: str, bucket: str | None, *, is_json: bool) -> int:
    body = {"bucket": bucket} if bucket else {}
    result = await api.post(client, api.TargetTest, f"targets/{quote(name, safe='')}/test", **body)
    echo_response(result, (), is_json=is_json)
    echo(f"{name}: {result.error or 'OK'}", err=is_json or not result.is_ok)
    if not result.is_ok:
        echo(
            "The test failed. Check the target's address and credentials, and their permissions at the target.",
            err=True,
        )
    for warning in result.warnings or [result.warning]:
        if warning:
            echo(f"Warning: {warning}.", err=True)
    return 0 if result.is_ok else 1


@admin_command(
    target,
    "skip",
    "Discard one event that a target rejects, so that the bucket's later events are sent.\n\n"
    "KEY is the object key in the delivery error. For any other key, the command lists the failing keys and discards nothing.",
    "target skip thumbnails photos 2026/cat.jpg",
)
@click.argument("name")
@click.argument("bucket")
@click.argument("key")
@yes_option
async def skip(client: api.Client, name: str, bucket: str, key: str) -> None:
    confirm(f"The target {name} will never receive the failing event for {bucket}/{key}.")
    await client.api("POST", f"targets/{quote(name, safe='')}/skip", {"bucket": bucket, "key": key})


@admin_command(
    target,
    "remove",
    "Remove a target.\n\nBuckets that still name it keep their undelivered changes until it is added again.",
    "target remove thumbnails",
)
@click.argument("name")
async def remove(client: api.Client, name: str) -> None:
    await client.api("DELETE", f"targets/{quote(name, safe='')}")


def _target_line(one: api.TargetStatus) -> str:
    status = f"OFFLINE: {one.error}" if one.error else one.status
    return f"{one.name}  {one.kind}  {one.arn}  {one.url}  {status}"


def _pair(text: str) -> tuple[str, str]:
    name, has_value, value = text.partition("=")
    if not has_value:
        raise RequestError("InvalidArgument", "Give each option as NAME=VALUE.")
    return name, value


def _read(name: str) -> str:
    try:
        with Path(name).open("rb") as file:
            return plain(decode(file.read(_FILE_BYTES_MAX)))
    except (OSError, ValueError) as error:
        cause = error.strerror if isinstance(error, OSError) else error
        raise RequestError("InvalidArgument", f"Cannot read {name}: {cause}") from error
