"""The command `watch`, which prints a bucket's change feed."""

from __future__ import annotations

import asyncio
import json
import signal
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.errors import RequestError
from objstore.cli.options import RespondingPath
from objstore.cli.output import echo, echo_json, echo_row, format_size
from objstore.operating_system import machine

__all__ = ["watch"]

_WAIT_S: Final = 20
_RETRY_S: Final = 1.0
_GAP_EXIT_CODE: Final = 3
_TRANSIENT_CODES: Final = frozenset(
    {"ServiceUnavailable", "SlowDown", "OperationAborted", "502", "503", "504"}
)


@admin_command(
    click.Group(),
    "watch",
    "Print the changes of a bucket as they happen.\n\n"
    "With --token-file, the next run continues where this one stopped. If changes are no longer available, the command reports "
    "a gap and continues at the present. It retries while the server is unreachable. --json prints one JSON object per line.\n\n"
    "Exit code with --once: 0 done; 1 error; 3 there was a gap.",
    "watch photos",
    "watch photos --prefix 2026/ --json --token-file photos.token",
    reads=True,
)
@click.argument("bucket")
@click.option("--prefix", default="", help="Show only the keys with this prefix.")
@click.option(
    "--versions", is_flag=True, help="Show version IDs and changes of noncurrent versions."
)
@click.option("--token", default="", help="Continue after this token of the admin API.")
@click.option(
    "--token-file",
    type=RespondingPath(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Continue after the token in this file, and save the new one after printing changes.",
)
@click.option("--once", is_flag=True, help="Exit after the changes that have already happened.")
async def watch(
    client: api.Client,
    /,
    *,
    bucket: str,
    token_file: Path | None,
    once: bool,
    is_json: bool,
    **options: Any,
) -> int:
    once = once or client.has_store_open  # Nothing can change, and no server could start.
    if not once:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # The client blocks during a poll.
    token = options["token"] or _load(token_file)
    query = {
        "prefix": options["prefix"],
        "versions": json.dumps(options["versions"]),
        "wait": str(0 if once else _WAIT_S),
    }
    path = f"buckets/{quote(bucket, safe='')}/changes"
    exit_code = 0
    while True:
        page = await _poll(client, path, {**query, "token": token}, retries=not once)
        _print(page, is_json=is_json)
        if page.gap:
            exit_code = _GAP_EXIT_CODE
        if page.token != token:
            token = page.token
            _save(token_file, token)
        elif once:
            return exit_code


async def _poll(
    client: api.Client, path: str, query: dict[str, str], *, retries: bool
) -> api.Changes:
    reported = ""
    while True:
        try:
            return await api.get(client, api.Changes, path, **query)
        except (OSError, HTTPException, RequestError) as error:
            if isinstance(error, RequestError) and error.code not in _TRANSIENT_CODES:
                raise
            if not retries:
                raise RequestError("ServiceUnavailable", str(error)) from error
            if str(error) != reported:
                reported = str(error)
                echo(f"The server is unavailable ({reported}). Retrying.", err=True)
        await asyncio.sleep(_RETRY_S)


def _print(page: api.Changes, *, is_json: bool) -> None:
    if page.gap:
        echo("Gap: some changes are no longer available. List the bucket again.", err=True)
        if is_json:
            echo_json('{"gap": true}')
    for change, row in api.rows(page, "changes", page.changes):
        size = "-" if change.is_delete_marker else format_size(change.size)
        version = f"  {change.version_id}" if change.version_id else ""
        line = f"{change.time}  {change.cause:<13} {size:>10}{version}  {change.key}"
        echo_row(row, line, is_json=is_json)


def _load(path: Path | None) -> str:
    try:
        data = b"" if path is None else path.read_bytes()
        return data.decode(json.detect_encoding(data), "replace").strip()
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise click.FileError(str(path), error.strerror) from error


def _save(path: Path | None, token: str) -> None:
    """Replace the file atomically, because an empty one would silently restart the feed at the present."""
    if path is None:
        return
    new = path.with_name(f"{path.name}.new")
    try:
        with new.open("w", encoding="ascii") as file:
            file.write(f"{token}\n")
            file.flush()
            machine.sync_file(file.fileno())
        new.replace(path)
    except OSError as error:
        raise click.FileError(str(path), error.strerror) from error
