"""The commands `limit ...`, which manage rate limits, and `top`, which shows who causes the load."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, get_args

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import Parsed, command_group, option_group
from objstore.cli.output import echo_response, format_size, table
from objstore.config.quantities import parse_size
from objstore.model.rate_limits import SubjectKind

__all__ = ["limit", "top"]

_NONE: Final = "none"
_KINDS: Final = get_args(SubjectKind)

limit: Final = command_group(
    "limit",
    "Manage rate limits of users and buckets. A limit holds for all nodes together.",
    "limit set user backup --requests 200 --bandwidth 50MiB",
    "limit list",
)


def _requests(text: str) -> int | str:
    if text.lower() == _NONE:
        return _NONE
    if re.fullmatch(r"[0-9]{1,9}", text) is None or not int(text):
        raise ValueError("is not a whole number from 1 to 999999999, or 'none'")
    return int(text)


def _bandwidth(text: str) -> int | str:
    if text.lower() == _NONE:
        return _NONE
    size = parse_size(text.removesuffix("/s"))
    if not 2**10 <= size <= 2**40:
        raise ValueError("is not between 1KiB and 1TiB per second; 'none' removes the limit")
    return size


_subject: Final = option_group(
    click.argument("kind", type=click.Choice(_KINDS), metavar="KIND"),
    click.argument("name"),
    click.option(
        "--account",
        default="",
        metavar="NAME",
        help="The account of the user or role.  [default: root]",
    ),
)


@admin_command(
    limit,
    "set",
    f"Limit the requests or bytes per second of a user or bucket.\n\nKIND is one of {', '.join(_KINDS)}. "
    "Name an OIDC user as ISSUER#SUBJECT. A limit that is not given stays as it is.",
    "limit set user backup --requests 200 --bandwidth 50MiB",
    "limit set bucket photos --requests none",
)
@_subject
@click.option("--requests", type=Parsed("COUNT", _requests), help="Requests per second, or 'none'.")
@click.option(
    "--bandwidth",
    type=Parsed("SIZE", _bandwidth),
    help="Bytes per second of uploads and downloads together, or 'none'.",
)
async def set_limit(
    client: api.Client,
    /,
    *,
    requests: int | str | None,
    bandwidth: int | str | None,
    is_json: bool,
    **subject: str,
) -> None:
    given = {"requests_per_s": requests, "bytes_per_s": bandwidth}
    changes = {name: None if value == _NONE else value for name, value in given.items() if value}
    if not changes:
        raise click.UsageError("Give --requests, --bandwidth or both.")
    found = await api.put(client, api.SubjectLimit, "rate-limits", **subject, **changes)
    echo_response(found, _limit_lines([found]), is_json=is_json)


@admin_command(limit, "list", "List the rate limits.", "limit list", reads=True)
async def list_limits(client: api.Client, *, is_json: bool) -> None:
    found = await api.get(client, api.RateLimits, "rate-limits")
    lines = _limit_lines(found.limits) if found.limits else ["No rate limit is set."]
    echo_response(found, lines, is_json=is_json)


@admin_command(
    limit,
    "remove",
    "Remove both rate limits of a user or bucket.\n\n`limit set` describes KIND and NAME.",
    "limit remove user backup",
)
@_subject
async def remove_limit(client: api.Client, /, **subject: str) -> None:
    await client.api("DELETE", "rate-limits", query=subject)


@admin_command(
    click.Group(),
    "top",
    "Show the busiest tenants and buckets of the last 5 seconds.\n\nThe figures cover all nodes. TIME is the share of the "
    "server time that all requests took, and WAIT the mean time for which a request waited for its turn or for a rate limit.",
    "top",
    "watch -n 2 objstore-node top --limit 5",
    reads=True,
)
@click.option(
    "--limit",
    "rows",
    type=click.IntRange(1, 500),
    default=10,
    show_default=True,
    help="Number of tenants and of buckets to show.",
)
async def top(client: api.Client, *, rows: int, is_json: bool) -> None:
    load = await api.get(client, api.Load, "load", limit=str(rows))
    lines = [f"No requests in the last {load.window_s} seconds."]
    if client.has_store_open:
        lines = ["The server is stopped."]
    elif load.tenants or load.buckets:
        heads = ("ACCOUNT", "REQUESTS/S", "BYTES/S", "TIME", "WAIT", "REJECTED/S")
        tenants = [(f"{one.kind} {one.name}", *_load_cells(one)) for one in load.tenants]
        buckets = [(one.name, *_load_cells(one)) for one in load.buckets]
        lines = list(table([("TENANT", *heads), *tenants, ("",) * 7, ("BUCKET", *heads), *buckets]))
    lines += [f"Node {node} did not respond, so its requests are missing." for node in load.silent]
    echo_response(load, lines, is_json=is_json)


def _load_cells(one: api.SubjectLoad) -> tuple[str, ...]:
    rates = f"{one.requests_per_s:.1f}", format_size(one.bytes_per_s)
    shares = f"{one.time_percent:.0f}%", f"{one.wait_ms:.0f} ms", f"{one.rejected_per_s:.1f}"
    return one.account, *rates, *shares


def _limit_lines(limits: Sequence[api.SubjectLimit]) -> list[str]:
    rows = [("SUBJECT", "ACCOUNT", "REQUESTS/S", "BYTES/S")]
    for one in limits:
        size = format_size(one.bytes_per_s) if one.bytes_per_s else _NONE
        rows.append((f"{one.kind} {one.name}", one.account, str(one.requests_per_s or _NONE), size))
    return list(table(rows))
