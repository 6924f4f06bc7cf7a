"""Commands built on the admin API: `explain` (object placement), `status`, `search` and `share` (share links)."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from itertools import chain
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin.commands import asking_command
from objstore.cli.output import echo, echo_json, format_size

if TYPE_CHECKING:
    from objstore.cli.admin.client import Ask

__all__ = ["explain", "search", "share", "status"]

_top: Final = click.Group()
"""What `objstore-node` takes its commands from."""
_as_json: Final = click.option("--json", "is_json", is_flag=True, help="For programs.")


def _tell(answer: Any, lines: Iterator[str], *, is_json: bool) -> None:
    if is_json:
        echo_json(json.dumps(answer, indent=2, ensure_ascii=False))
        return
    for line in lines:
        echo(line)


@asking_command(
    _top,
    "explain",
    "Show where an object lies: its partition, its drives, and the state of its shards.",
    "  objstore-node explain photos 2026/cat.jpg",
)
@click.argument("bucket")
@click.argument("key")
@click.option("--version-id", help="A version other than the current one.")
@_as_json
async def explain(
    ask: Ask, bucket: str, key: str, version_id: str | None, *, is_json: bool
) -> None:
    """Show where an object lies."""
    asked = {"bucket": bucket, "key": key}
    if version_id is not None:
        asked["version_id"] = version_id
    found = await ask.api("GET", "explain", query=asked)
    cluster = await ask.api("GET", "cluster")
    places = {drive["slot"]: drive["directory"] for drive in cluster["drives"]}
    _tell(found, _explained(found, places), is_json=is_json)


def _explained(found: Mapping[str, Any], places: Mapping[str, str]) -> Iterator[str]:
    where = f"hash {found['hash']}, partition {found['partition']} of the catalogue"
    yield f"{format_size(found['size'])}, {where}"
    if found["is_inline"]:
        yield "The bytes are in the catalogue."
        return
    yield f"{found['blocks_count']} blocks, each {found['scheme']}"
    for block in found["blocks"]:
        ring = f"partition {block['partition']} of ring {block['ring_version']}"
        yield f"part {block['part']}, block {block['number']}: {ring}"
        for shard in block["shards"]:
            slot = shard["slot"]
            yield f"  {shard['number']:>2}  {shard['state']:<8} {places.get(slot, slot or 'nowhere')}"
    if found["blocks_count"] > len(found["blocks"]):
        yield f"... and {found['blocks_count'] - len(found['blocks'])} more"


@asking_command(
    _top,
    "status",
    "Show the drives, problems, background jobs and policy warnings of the store.",
    "  objstore-node status",
)
@_as_json
async def status(ask: Ask, *, is_json: bool) -> int:
    """Show how the store is; exit code 1 where something fails."""
    cluster = await ask.api("GET", "cluster")
    activity = await ask.api("GET", "activity")
    warnings = await _policy_warnings(ask)
    lines = chain(
        _told(cluster, activity["jobs"] + activity.get("other_jobs", [])), _warning_lines(warnings)
    )
    _tell(cluster | activity | {"policy_warnings": warnings}, lines, is_json=is_json)
    return int(bool(cluster["problems"]))


async def _policy_warnings(ask: Ask) -> Any:
    from objstore.cli.admin.client import Refused  # noqa: PLC0415 - `--help` does not need it

    try:
        return (await ask.api("GET", "policy-warnings"))["policy_warnings"]
    except Refused as refusal:
        if refusal.code != "NoSuchPath":  # an older server
            echo(f"Stored policies were not checked: {refusal}", err=True)
        return []


def _warning_lines(warnings: list[dict[str, Any]]) -> Iterator[str]:
    from objstore.service.policy_warnings import PolicyWarning  # noqa: PLC0415

    for warning in warnings:
        yield from PolicyWarning(**warning).lines()


def _told(cluster: Mapping[str, Any], jobs: list[dict[str, Any]]) -> Iterator[str]:
    yield f"{cluster['state']}, {len(cluster['drives'])} drives, {cluster['scheme']}"
    for drive in cluster["drives"]:
        room = f"{format_size(drive['free_bytes'])} of {format_size(drive['size_bytes'])} free"
        yield f"  {drive['directory']}  {room if drive['is_up'] else 'AWAY: ' + drive['cause']}"
    for name, problem in cluster["problems"].items():
        yield f"{name}: {problem}"
    for job in jobs:
        if job["is_running"]:
            left = "" if job["left"] is None else f", {job['left']} left"
            yield f"{job['name']} is under way{left}"
        if job.get("error"):
            yield f"{job['name']} failed and is being retried: {job['error']}"


@asking_command(
    _top,
    "search",
    "Find the newest or largest objects of a bucket or folder, or those with a word in their name.",
    "  objstore-node search photos --order largest\n  objstore-node search photos 2026/ --contains cat",
)
@click.argument("bucket")
@click.argument("prefix", default="")
@click.option("--contains", default="", metavar="TEXT", help="In the name, upper or lower case.")
@click.option("--order", type=click.Choice(["name", "newest", "largest"]), default="name")
@click.option("--limit", type=click.IntRange(1, 1000), default=20, show_default=True)
@_as_json
async def search(ask: Ask, /, *, is_json: bool, limit: int, **asked: str) -> None:
    """Look through a folder."""
    found = await ask.api("GET", "search", query={**asked, "limit": str(limit)})
    lines = [
        f"{one['modified']}  {format_size(one['size']):>10}  {one['key']}"
        for one in found["objects"]
    ]
    total = f"{found['found']} objects, {format_size(found['bytes'])}"
    if found["found"] > len(lines):
        total += f"; the first {len(lines)} are shown (see --limit)"
    _tell(found, iter([*lines, total]), is_json=is_json)


@click.group(short_help="Links to single objects, which can be revoked.")
def share() -> None:
    """Manage links to objects. Each works for a week at most, for everybody who has it.

    \b
    Examples:
      objstore-node share add photos 2026/cat.jpg --hours 24
      objstore-node share list
    """  # noqa: D301 - what click reads


@asking_command(
    share, "add", "Make a link to an object.", "  objstore-node share add photos 2026/cat.jpg"
)
@click.argument("bucket")
@click.argument("key")
@click.option("--hours", type=click.FloatRange(0.01, 168), default=24, show_default=True)
async def share_add(ask: Ask, bucket: str, key: str, hours: float) -> None:
    """Make a link."""
    asked = {"bucket": bucket, "key": key, "expires_s": round(hours * 3600)}
    echo((await ask.api("POST", "shares", asked))["url"])


@asking_command(share, "list", "List the links that work.", "  objstore-node share list")
@_as_json
async def share_list(ask: Ask, *, is_json: bool) -> None:
    """List them."""
    found = await ask.api("GET", "shares")
    lines = [
        f"{one['id']}  until {one['expires']}  {one['by']}  {one['bucket']}/{one['key']}"
        for one in found["shares"]
    ]
    _tell(found, iter(lines), is_json=is_json)


@asking_command(share, "remove", "Revoke a link.", "  objstore-node share remove SHAREABCDEFGHIJKL")
@click.argument("name")
async def share_remove(ask: Ask, name: str) -> None:
    """Revoke a link."""
    await ask.api("DELETE", f"shares/{quote(name, safe='')}")
