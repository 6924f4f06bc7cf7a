"""The commands for setup files: `apply`, `setup check`, `setup export` and `setup schema`."""
# ruff: noqa: PLC0415 - deferred imports keep `--help` fast

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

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

__all__ = ["apply", "setup"]

_TIMEOUT_S: Final = 3600.0
_LINE_MAX: Final = 100
_REQUEST_BYTES_MAX: Final = 255 * 1024
_IRREVERSIBLE: Final = ("lifecycle", "object_lock", "restore_window", "snapshot_schedules")
_NEXT_STEPS: Final = {
    "InvalidSetup": "correct the setup file, and try again",
    "UnrelatedSetup": "a store has one setup file: merge the two, or add --yes to replace it",
    "EntityTooLarge": "declare less, or give the file to the server with the setting setup_file",
    "AccessDenied": "use the root keys",
    "UpgradeIncomplete": "repeat the command after the upgrade",
    "NoSuchPath": "upgrade the server, whose release has no setup files",
}
"""For the errors that precede any change."""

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
    from objstore.setup.file import SetupError, load_setup

    file = setup_file
    try:
        encoded = load_setup(file).encode()
        if not dry_run and will_ask():
            await _ask(client, encoded)
        elif not dry_run and not is_confirmed():
            await _require_related(client, encoded)
        result, report, lines = await _send(client, encoded, dry_run=dry_run)
    except SetupError as error:
        return print_startup_error(error, f"{file} cannot be applied. Nothing was changed:")
    except RequestError as error:
        step = _NEXT_STEPS.get(error.code, "remove the cause, and repeat the command")
        outcome = (
            "Nothing was changed"
            if dry_run or error.code in _NEXT_STEPS
            else "Some changes may have been made"
        )
        failure = StartupError(*str(error).split("\n"), next_step=step)
        return print_startup_error(failure, f"{file} cannot be applied. {outcome}:")
    count = counted(len(result.changes), "change")
    ending = f"Dry run: {count} to make. Nothing was changed." if dry_run else f"Made {count}."
    lines.append(ending if result.changes else f"The store matches {file}.")
    echo_response(report, lines, is_json=is_json)
    return int(dry_run and bool(result.changes))


async def _send(
    client: api.Client, encoded: str, *, dry_run: bool
) -> tuple[api.SetupResult, dict[str, Any], list[str]]:
    """Return the result, also as JSON and as text. A dry run includes the effect of changed lifecycle rules."""
    report = await _post(client, encoded, dry_run=dry_run)
    result, lines, previews = api.decode(api.SetupResult, report), [], []
    for change in result.changes:
        lines.append(f"{change.action} {change.section}.{change.name}")
        is_update = change.action == "update"
        for one in (
            change.differences if is_update or (dry_run and change.action == "create") else ()
        ):
            lines += _difference(one.name, one.old, one.new)
            if dry_run and is_update and one.name == "lifecycle" and one.new:
                preview, text = await preview_rules(client, change.name, one.new)
                previews.append(preview)
                lines += [f"    {line}" for line in text]
    return result, report | {"lifecycle_previews": previews}, lines + result.notes


async def _post(client: api.Client, encoded: str, *, dry_run: bool) -> dict[str, Any]:
    if len(encoded) > _REQUEST_BYTES_MAX:
        raise RequestError("EntityTooLarge", "it does not fit into one request")
    body = {"setup": encoded, "dry_run": dry_run}
    report: dict[str, Any] = await client.api("POST", "setup", body, timeout_s=_TIMEOUT_S)
    return report


async def _require_related(client: api.Client, encoded: str) -> None:
    result = api.decode(api.SetupResult, await _post(client, encoded, dry_run=True))
    if result.is_unrelated:
        removed = [f"{one.section}.{one.name}" for one in result.changes if one.action == "remove"]
        raise RequestError(
            "UnrelatedSetup",
            "it shares no bucket or identity with the store's setup file, and would remove "
            f"{counted(len(removed), 'identity', 'identities')}, such as {removed[0]}",
        )


def _difference(name: str, *values: object) -> Iterator[str]:
    old, new = (
        "(default)" if one is None else json.dumps(one, ensure_ascii=False) for one in values
    )
    if len(old + new) <= _LINE_MAX:
        yield f"  {name}: {old} -> {new}"
        return
    before, after = (
        json.dumps(one, indent=2, ensure_ascii=False).split("\n") if one else [] for one in values
    )
    yield f"  {name}:"
    for line in list(difflib.unified_diff(before, after))[3:]:
        yield "    ..." if line.startswith("@@") else f"    {line}"


async def _ask(client: api.Client, encoded: str) -> None:
    result, _, lines = await _send(client, encoded, dry_run=True)
    updated = (
        one.name
        for change in result.changes
        if change.action == "update"
        for one in change.differences
    )
    if any(change.action == "remove" for change in result.changes) or {*updated} & {*_IRREVERSIBLE}:
        for line in lines:
            echo(line, err=True)
        confirm("This removes identities, or changes how long data is kept.")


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
    from objstore.server.setup_check import check_setup_file
    from objstore.setup.file import SetupError

    try:
        warnings = check_setup_file(file)
    except SetupError as error:
        return print_startup_error(error, f"{file} is invalid:")
    except StartupError as error:
        return print_startup_error(error, f"{file} cannot be checked:")
    ending = f", with {counted(len(warnings), 'warning')}" if warnings else ""
    lines = [*(f"Warning: {text}" for text in warnings), f"{file} is valid{ending}."]
    echo_response({"warnings": warnings}, lines, is_json=is_json)
    return int(strict and bool(warnings))


@admin_command(
    setup,
    "export",
    "Print the store's buckets and identities as a setup file, without secrets.",
    "setup export",
    reads=True,
)
async def export(client: api.Client, /, *, is_json: bool) -> None:
    from objstore.setup.export import toml_lines

    found = api.decode(api.ExportedSetup, await client.api("GET", "setup", timeout_s=_TIMEOUT_S))
    echo_response(found.file, toml_lines(found.file), is_json=is_json)
    for subject in found.omitted:
        echo(f"Not exported: {subject}", err=True)


@setup.command(
    help=with_examples("Print the JSON Schema of setup files, for editors.", ["setup schema"])
)
@json_option
def schema(**_: bool) -> None:
    from objstore.setup.schema import SetupFile

    dialect = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    echo_response(dialect | msgspec.json.schema(SetupFile), (), is_json=True)
