"""The commands for setup files: `apply`, `setup check`, `setup export` and `setup schema`."""
# ruff: noqa: PLC0415 - deferred imports keep `--help` fast

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click
import msgspec

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.lifecycle import preview_rules
from objstore.cli.confirmation import confirm, is_confirmed, will_ask, yes_option
from objstore.cli.errors import RequestError, print_startup_error
from objstore.cli.options import PATH, command_group, json_option, with_examples
from objstore.cli.output import echo, echo_response
from objstore.model.plural import counted
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.setup.plan import SetupChange

__all__ = ["apply", "setup"]

_TIMEOUT_S: Final = 3600.0
"""How long a command waits for its response. One request covers a whole run or export, whose time grows with the store."""
_INLINE_DIFFERENCE_CHARS_MAX: Final = 100
"""An old and a new value that together are longer than this do not fit on one line, and are shown as a diff."""
_DIFF_HEADER_LINES: Final = 3
"""A unified diff starts with two lines for the file names, and one for the position of its first hunk."""
_ENCODED_SETUP_BYTES_MAX: Final = 255 * 1024
"""The admin API accepts a body of 256 KiB. This leaves 1 KiB for the JSON around the setup."""
_RETENTION_SETTINGS: Final = ("lifecycle", "object_lock", "restore_window", "snapshot_schedules")
"""The bucket settings that decide how long data is kept. Their effect cannot be undone, so a change needs a confirmation."""
_NEXT_STEPS: Final = {
    "InvalidSetup": "correct the setup file, and try again",
    "UnrelatedSetup": "a store has one setup file: merge the two, or add --yes to replace it",
    "EntityTooLarge": "declare less, or give the file to the server with the setting setup_file",
    "AccessDenied": "use the root keys",
    "UpgradeIncomplete": "repeat the command after the upgrade",
    "NoSuchPath": "upgrade the server, whose release has no setup files",
}
"""The advice for each error code that `apply` can get before it has changed anything."""

setup: Final = command_group(
    "setup", "Check a setup file, or write one from the store.", "setup export"
)


@admin_command(
    click.Group(),
    "apply",
    "Make buckets, policies, groups and users match a setup file.\n\n"
    "FILE is TOML or JSON. A store has one such file: identities that have left it are removed. No bucket is ever deleted. "
    "A file that shares no name with the previous one needs --yes, also in a script. "
    "The exit code is 1 if a dry run finds differences, and 2 after an error.",
    "apply setup.toml --dry-run",
    "apply setup.toml",
)
@click.argument("setup_file", metavar="FILE", type=PATH)
@click.option("--dry-run", is_flag=True, help="Show the differences, and change nothing.")
@yes_option
async def apply(client: api.Client, /, *, setup_file: Path, dry_run: bool, is_json: bool) -> int:
    """Apply a setup file, or only compare it with the store, and print the changes. Return the exit code."""
    from objstore.setup.file import SetupError, load_setup

    try:
        encoded_setup = load_setup(setup_file).encode()
        if not dry_run:
            await _guard_against_accidents(client, encoded_setup)
        report = await _send_and_describe(client, encoded_setup, dry_run=dry_run)
    except SetupError as error:
        return print_startup_error(error, f"{setup_file} cannot be applied. Nothing was changed:")
    except RequestError as error:
        return _print_request_error(error, setup_file, dry_run=dry_run)

    count = counted(len(report.result.changes), "change")
    exit_code = 0
    if not report.result.changes:
        summary = f"The store matches {setup_file}."
    elif dry_run:
        summary = f"Dry run: {count} to make. Nothing was changed."
        exit_code = 1
    else:
        summary = f"Made {count}."
    echo_response(report.as_json, [*report.lines, summary], is_json=is_json)
    return exit_code


def _print_request_error(error: RequestError, setup_file: Path, *, dry_run: bool) -> int:
    """Print why `apply` has failed, whether it may have changed the store, and what to do next. Return the exit code."""
    is_store_unchanged = dry_run or error.code in _NEXT_STEPS
    outcome = "Nothing was changed" if is_store_unchanged else "Some changes may have been made"
    next_step = _NEXT_STEPS.get(error.code, "remove the cause, and repeat the command")
    causes = str(error).split("\n")
    failure = StartupError(*causes, next_step=next_step)
    return print_startup_error(failure, f"{setup_file} cannot be applied. {outcome}:")


async def _guard_against_accidents(client: api.Client, encoded_setup: str) -> None:
    """On a terminal, ask before destructive changes. In a script, reject an unrelated file. With --yes, do neither."""
    if will_ask():
        await _confirm_destructive_changes(client, encoded_setup)
    elif not is_confirmed():
        await _reject_unrelated_file(client, encoded_setup)


async def _confirm_destructive_changes(client: api.Client, encoded_setup: str) -> None:
    """Make a dry run. If it finds a destructive change, show all changes and ask the operator whether to go on."""
    report = await _send_and_describe(client, encoded_setup, dry_run=True)
    if any(_is_destructive(change) for change in report.result.changes):
        for line in report.lines:
            echo(line, err=True)
        confirm("This removes identities, or changes how long data is kept.")


def _is_destructive(change: SetupChange) -> bool:
    """Return whether a change removes an identity, or alters how long an existing bucket keeps its data."""
    if change.action == "update":
        return any(difference.name in _RETENTION_SETTINGS for difference in change.differences)
    return change.action == "remove"


async def _reject_unrelated_file(client: api.Client, encoded_setup: str) -> None:
    """Make a dry run. Raise `RequestError` if the file would remove identities, and shares no name with the applied file."""
    response = await _send(client, encoded_setup, dry_run=True)
    result = api.decode(api.SetupResult, response)
    if not result.is_unrelated:
        return
    removed = [
        f"{change.section}.{change.name}" for change in result.changes if change.action == "remove"
    ]
    raise RequestError(
        "UnrelatedSetup",
        "it shares no bucket or identity with the store's setup file, and would remove "
        f"{counted(len(removed), 'identity', 'identities')}, such as {removed[0]}",
    )


async def _send(client: api.Client, encoded_setup: str, *, dry_run: bool) -> dict[str, Any]:
    """Send a setup to the admin API, which applies it unless `dry_run` is set. Return the JSON of the response."""
    if len(encoded_setup) > _ENCODED_SETUP_BYTES_MAX:
        raise RequestError("EntityTooLarge", "it does not fit into one request")
    body = {"setup": encoded_setup, "dry_run": dry_run}
    response: dict[str, Any] = await client.api("POST", "setup", body, timeout_s=_TIMEOUT_S)
    return response


class _Report(NamedTuple):
    """The server's response to a setup, in the forms that `apply` needs."""

    result: api.SetupResult
    as_json: dict[str, Any]
    """The output for --json."""
    lines: list[str]
    """The output as text, without the closing summary."""


async def _send_and_describe(client: api.Client, encoded_setup: str, *, dry_run: bool) -> _Report:
    """Send a setup to the server, and describe its changes. A dry run also previews the effect of changed lifecycle rules."""
    response = await _send(client, encoded_setup, dry_run=dry_run)
    result = api.decode(api.SetupResult, response)
    lines = []
    previews = []
    for change in result.changes:
        lines.append(f"{change.action} {change.section}.{change.name}")
        is_update = change.action == "update"
        shows_values = is_update or (dry_run and change.action == "create")
        if not shows_values:
            continue
        for difference in change.differences:
            lines += _difference_lines(difference.name, difference.old, difference.new)
            if dry_run and is_update and difference.name == "lifecycle" and difference.new:
                preview, preview_lines = await preview_rules(client, change.name, difference.new)
                previews.append(preview)
                lines += [f"    {line}" for line in preview_lines]
    lines += result.notes
    return _Report(result, as_json=response | {"lifecycle_previews": previews}, lines=lines)


def _difference_lines(name: str, old: object, new: object) -> Iterator[str]:
    """Yield the lines that show a changed value: `name: old -> new` if that is short, and otherwise a diff of its JSON."""
    old_text = _json_on_one_line(old)
    new_text = _json_on_one_line(new)
    if len(old_text) + len(new_text) <= _INLINE_DIFFERENCE_CHARS_MAX:
        yield f"  {name}: {old_text} -> {new_text}"
        return
    yield f"  {name}:"
    diff = list(difflib.unified_diff(_json_lines(old), _json_lines(new)))
    for line in diff[_DIFF_HEADER_LINES:]:
        starts_next_hunk = line.startswith("@@")
        yield "    ..." if starts_next_hunk else f"    {line}"


def _json_on_one_line(value: object) -> str:
    """Return a value as JSON, or "(default)" for None, which stands for a value that is not set."""
    if value is None:
        return "(default)"
    return json.dumps(value, ensure_ascii=False)


def _json_lines(value: object) -> list[str]:
    """Return the lines of a value's indented JSON. A value that is not set or is empty has no lines."""
    if not value:
        return []
    return json.dumps(value, indent=2, ensure_ascii=False).split("\n")


@setup.command(
    short_help="Check a setup file without a store, keys or secrets.",
    help=with_examples(
        "Check a setup file without a store, keys or secrets.\n\n"
        "The file is compared with an empty, temporary store. What it needs from the real one, such as a target or an "
        "undeclared policy, is a warning. The exit code is 2 if the file is invalid.",
        ["setup check setup.toml", "setup check setup.toml --strict"],
    ),
)
@click.argument("file", type=PATH)
@click.option("--strict", is_flag=True, help="Exit with 1 if there is a warning.")
@json_option
def check(*, file: Path, strict: bool, is_json: bool) -> int:
    """Check a setup file against an empty, temporary store, and print its warnings or errors. Return the exit code."""
    from objstore.server.setup_check import check_setup_file
    from objstore.setup.file import SetupError

    try:
        warnings = check_setup_file(file)
    except SetupError as error:
        return print_startup_error(error, f"{file} is invalid:")
    except StartupError as error:
        return print_startup_error(error, f"{file} cannot be checked:")
    lines = [f"Warning: {text}" for text in warnings]
    if warnings:
        lines.append(f"{file} is valid, with {counted(len(warnings), 'warning')}.")
    else:
        lines.append(f"{file} is valid.")
    echo_response({"warnings": warnings}, lines, is_json=is_json)
    if strict and warnings:
        return 1
    return 0


@admin_command(
    setup,
    "export",
    "Print the store's buckets and identities as a setup file, without secrets.",
    "setup export",
    reads=True,
)
async def export(client: api.Client, /, *, is_json: bool) -> None:
    """Print the store's setup file on standard output, and what the file cannot declare on standard error."""
    from objstore.setup.export import toml_lines

    response = await client.api("GET", "setup", timeout_s=_TIMEOUT_S)
    exported = api.decode(api.ExportedSetup, response)
    echo_response(exported.file, toml_lines(exported.file), is_json=is_json)
    for subject in exported.omitted:
        echo(f"Not exported: {subject}", err=True)


@setup.command(
    help=with_examples("Print the JSON Schema of setup files, for editors.", ["setup schema"])
)
@json_option
def schema(**_: bool) -> None:
    """Print the JSON Schema of setup files. The output is always JSON, so --json is accepted and ignored."""
    from objstore.setup.schema import SetupFile

    dialect = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    echo_response(dialect | msgspec.json.schema(SetupFile), (), is_json=True)
