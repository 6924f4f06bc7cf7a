"""The decorator that defines an admin command. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial, wraps
from inspect import signature
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec

import click

from objstore.cli.errors import KeysRejected, RequestError, print_startup_error
from objstore.cli.options import VOLUME, config_option, json_option, with_examples
from objstore.cli.output import echo, with_store
from objstore.cli.rollback_notice import LEVEL_TIMEOUT_S, rollback_notice
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["admin_command"]

P = ParamSpec("P")

_SHARED: Final = "Uses the root keys if it finds them, and otherwise the AWS_* variables. Only root keys open a stopped store."


def admin_command(
    group: click.Group,
    name: str,
    summary: str,
    *examples: str,
    reads: bool | Callable[[Mapping[str, Any]], bool] = False,
    done: str = "",
) -> Callable[[Callable[Concatenate[AdminClient, P], Awaitable[int | None]]], click.Command]:
    """Return a decorator that registers a function as a command and passes it a client for the store.

    Every command has --json. A function that prints anything takes `is_json`; for the others, the output is `{"ok": true}`.
    Without --json, they print `done`, with their parameters filled in.
    `reads` says whether the command only reads, always or for the given parameters. So does every --dry-run. On a stopped
    store, such a command changes and locks nothing (`objstore.drive_management.startup.read_only`).
    """

    def make(
        function: Callable[Concatenate[AdminClient, P], Awaitable[int | None]],
    ) -> click.Command:
        is_silent = "is_json" not in signature(function).parameters

        @wraps(function)
        def run(*, data: tuple[Path, ...], **given: Any) -> int:
            where = {name: given.pop(name) for name in ("url", "config", "profile")}
            where["setup_file"] = given.get("setup_file")
            is_reading = bool(given.get("dry_run")) or (reads(given) if callable(reads) else reads)
            reports_success = is_silent and given.pop("is_json")
            work: Callable[..., Awaitable[int | None]] = partial(function, **given)
            code = _run(work, data, is_reading=is_reading, **where)
            if reports_success and code == 0:
                echo('{"ok": true}')
            elif done and code == 0:
                echo(done.format_map(given))
            return code

        text = with_examples(f"{summary}\n\n{_SHARED}", examples)
        decorated = click.option(
            "--profile", metavar="NAME", help="Use the keys of this AWS profile."
        )(config_option(json_option(run)))
        decorated = click.option(
            "--url", metavar="URL", help="S3 endpoint of the server.  [default: from the settings]"
        )(decorated)
        decorated = click.option(
            "--data",
            multiple=True,
            type=VOLUME,
            metavar="DIR",
            help="Data directory of the store (repeatable).  [default: from the settings]",
        )(decorated)
        short_help = summary.partition("\n")[0]
        return group.command(name, help=text, short_help=short_help)(decorated)

    return make


def _run(
    work: Callable[[AdminClient], Awaitable[int | None]], data: tuple[Path, ...], **options: Any
) -> int:
    import asyncio  # noqa: PLC0415 - see the module docstring

    from objstore.cli.admin.client import administration  # noqa: PLC0415

    async def main() -> int:
        async with (
            administration(data, **options) as client,
            rollback_notice(
                partial(client.api, "GET", "feature-level", timeout_s=LEVEL_TIMEOUT_S),
                is_reading=options["is_reading"],
            ),
        ):
            try:
                return await work(client) or 0
            except RequestError as error:
                echo(with_store(f"{error.code}: {error}"), err=True)
                if error.code == "AccessDenied":
                    echo(f"The request was sent as {client.identity}.", err=True)
                return 1
            except (TimeoutError, ConnectionResetError, ConnectionRefusedError) as error:
                step = "check the server; if this command changes the store, the change may have been applied"
                raise StartupError(
                    f"the server stopped responding: {error}", next_step=step
                ) from error
            except UnicodeEncodeError:
                echo("InvalidArgument: An argument is not valid UTF-8.", err=True)
                return 1

    try:
        return asyncio.run(main())
    except KeysRejected as error:
        return print_startup_error(error, "objstore-node cannot authenticate:")
    except StartupError as error:
        return print_startup_error(error, "objstore-node cannot reach the store:")
