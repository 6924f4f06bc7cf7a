"""Commands built on the admin API: `locate` (object placement), `search` and `share` (share links)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import command_group, duration, hidden_alias
from objstore.cli.output import echo_response, scheme_text
from objstore.model.plural import counted
from objstore.model.sizes import format_size

__all__ = ["explain", "locate", "search", "share"]

_top: Final = click.Group()
"""Holds the top-level commands, which `cli/main.py` imports by name."""


@admin_command(
    _top,
    "locate",
    "Show where an object is stored: partition, drives and shard states.",
    "locate photos 2026/cat.jpg",
    reads=True,
)
@click.argument("bucket")
@click.argument("key")
@click.option("--version-id", metavar="ID", help="Object version.  [default: the current version]")
async def locate(
    client: api.Client, bucket: str, key: str, version_id: str | None, *, is_json: bool
) -> None:
    parameters = {"bucket": bucket, "key": key}
    if version_id is not None:
        parameters["version_id"] = version_id
    found = await api.get(client, api.Explanation, "explain", **parameters)
    cluster = await api.optional(client, api.Cluster, "cluster", "Drives are shown by ID")
    places = {drive.slot: drive.directory for drive in cluster.drives} if cluster else {}
    echo_response(found, _placement_lines(found, places), is_json=is_json)


explain: Final = hidden_alias(locate, "explain")


def _placement_lines(found: api.Explanation, places: Mapping[str, str]) -> Iterator[str]:
    where = f"hash {found.hash}, catalog partition {found.partition}"
    yield f"{format_size(found.size)}, {where}"
    if found.is_inline:
        yield "The data is stored inline in the catalog."
        return
    yield f"{counted(found.blocks_count, 'block')}, stored as {scheme_text(str(found.scheme))}"
    for block in found.blocks:
        ring = f"partition {block.partition} of ring {block.ring_version}"
        yield f"part {block.part}, block {block.number}: {ring}"
        for shard in block.shards:
            slot = shard.slot or "no drive"
            yield f"  {shard.number:>2}  {shard.state:<8} {places.get(slot, slot)}"
    if found.blocks_count > len(found.blocks):
        yield f"... and {counted(found.blocks_count - len(found.blocks), 'more block')}"


@admin_command(
    _top,
    "search",
    "Search a bucket or prefix by name, or list its newest or largest objects.",
    "search photos --order largest",
    "search photos 2026/ --contains cat",
    reads=True,
)
@click.argument("bucket")
@click.argument("prefix", default="")
@click.option(
    "--contains",
    default="",
    metavar="TEXT",
    help="Match only keys that contain this text (case-insensitive).",
)
@click.option(
    "--order",
    type=click.Choice(["name", "newest", "largest"]),
    default="name",
    show_default=True,
    help="Sort order.",
)
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    default=20,
    show_default=True,
    metavar="COUNT",
    help="Maximum number of objects to list.",
)
async def search(client: api.Client, /, *, is_json: bool, limit: int, **parameters: str) -> None:
    found = await api.get(client, api.Found, "search", **parameters, limit=str(limit))
    lines = [f"{one.modified}  {format_size(one.size):>10}  {one.key}" for one in found.objects]
    total = f"{counted(found.found, 'object')}, {format_size(found.bytes)}"
    if found.found > len(lines):
        total += f"; showing the first {len(lines)} (see --limit)"
    echo_response(found, [*lines, total], is_json=is_json)


share: Final = command_group(
    "share",
    "Manage share links (revocable presigned URLs). Anyone who has a link can download its object, for up to 7 days.",
    "share add photos 2026/cat.jpg --duration 2h",
    "share list",
)


@admin_command(share, "add", "Create a share link for an object.", "share add photos 2026/cat.jpg")
@click.argument("bucket")
@click.argument("key")
@click.option(
    "--duration",
    "seconds",
    type=duration(36, 7 * 86_400, is_whole=True),
    help="Time until the link expires, at most 7d.  [default: 24h]",
)
@click.option("--hours", type=click.FloatRange(0.01, 168), default=24, hidden=True)
async def share_add(
    client: api.Client, /, *, seconds: int | None, hours: float, is_json: bool, **named: str
) -> None:
    expires_s = seconds or round(hours * 3600)
    link = await api.post(client, api.ShownShare, "shares", **named, expires_s=expires_s)
    echo_response(link, [link.url], is_json=is_json)


@admin_command(share, "list", "List active share links.", "share list", reads=True)
async def share_list(client: api.Client, *, is_json: bool) -> None:
    found = await api.get(client, api.Shares, "shares")
    lines = [
        f"{one.id}  until {one.expires}  {one.by}  {one.bucket}/{one.key}" for one in found.shares
    ]
    echo_response(found, lines, is_json=is_json)


@admin_command(share, "remove", "Revoke a share link.", "share remove SHAREABCDEFGHIJKL")
@click.argument("name", metavar="ID")
async def share_remove(client: api.Client, name: str) -> None:
    await client.api("DELETE", f"shares/{quote(name, safe='')}")
