"""The command line, `objstore-node`.

Only what the help needs is imported here. Each command imports the rest when it runs, so `--help` is fast. A startup error is
printed as a plain message with a next step, without a traceback, and gives exit code 2.
"""

from __future__ import annotations

import errno
import os
import re
import sys
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn

import click

from objstore import __version__
from objstore.cli.errors import print_startup_error
from objstore.cli.go_flags import leading_options
from objstore.cli.options import (
    VOLUME,
    config_option,
    duration,
    hidden_flag,
    json_option,
)
from objstore.cli.output import echo_response, json_result
from objstore.cli.serve import serve_command
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["SECTIONS", "Commands", "cli", "main", "run_command"]

_CLI_HELP = """objstore: an S3-compatible object store.

\b
Getting started:
  objstore-node serve --dev       try it with fixed keys and temporary data
  objstore-node serve ./data      store data in ./data
  objstore-node bucket add photos --data ./data
  objstore-node user add app --bucket photos --data ./data

Objects are stored and read with any S3 client, or in the web console. Every command has --help with examples, and --json for
scripts. Durations are written like 90s, 1h30m or 7d, and sizes like 64K or 10GB.
"""
_CLI_EPILOG = """\b
Tab completion for bash (similar for zsh and fish):
  eval "$(_OBJSTORE_NODE_COMPLETE=bash_source objstore-node)"
"""
_HEALTHCHECK_HELP = """Check whether a running server is ready. The exit code is 0 if it is, and 1 if it is not.

The address comes from the environment (OBJSTORE_* or MINIO_* variables) or the settings file. If the server was started with
--address, pass --url. The server's TLS certificate is not verified.

\b
Examples:
  objstore-node healthcheck
  objstore-node healthcheck --url https://127.0.0.1:9000
"""
_CHECK_HELP = """Verify the integrity of a store, and list the objects that cannot be read.

Name all directories of the store. The check reads the whole catalog, compares its replicas, and verifies the checksums of all
shards. It changes nothing and can run while the server does. Concurrent writes and deletes can cause false reports; run it again
to confirm them.

Exit codes: 0 no problems, 1 problems found, 2 the check could not run.

\b
Examples:
  objstore-node check ./data
  objstore-node check /mnt/a /mnt/b /mnt/c
"""
_VERSION_HELP = """Show the versions of objstore, Python, SQLite and the libraries. Include them in bug reports.

\b
Examples:
  objstore-node version
"""
SECTIONS: Final = {
    "Run": "serve status top healthcheck version",
    "Buckets": "bucket search share watch import lifecycle compression report target warehouse",
    "Access": "user key root-key policy access account ldap limit apply setup",
    "Protection": "pitr snapshot backup restore replication master-key tolerance clock",
    "Maintenance": "job drive scrub check locate capacity cluster bench",
    "Migrate from MinIO": "server review-minio cleanup-minio install-minio",
}
"""The commands in each section of the help."""
_LAZY_COMMANDS: Final = {
    "access": "admin.iam",
    "account": "admin.buckets",
    "apply": "admin.setup",
    "backup": "backup",
    "bench": "bench.command",
    "bucket": "admin.buckets",
    "capacity": "capacity",
    "cleanup-minio": "cleanup_minio",
    "clock": "clock",
    "cluster": "cluster.commands",
    "compression": "admin.compression",
    "drive": "admin.drives",
    "explain": "admin.api_commands",
    "import": "importing",
    "install-minio": "minio",
    "job": "admin.jobs",
    "key": "admin.iam",
    "ldap": "admin.ldap",
    "lifecycle": "admin.lifecycle",
    "limit": "admin.limits",
    "locate": "admin.api_commands",
    "master-key": "master_keys",
    "master-keys": "master_keys",
    "minio": "minio",
    "pitr": "admin.pitr",
    "policy": "admin.iam",
    "replication": "admin.replication",
    "report": "admin.reports",
    "reports": "admin.reports",
    "restore": "restore",
    "resume": "admin.jobs",
    "review-minio": "review_minio",
    "root-key": "admin.root_keys",
    "scrub": "scrub",
    "search": "admin.api_commands",
    "server": "server",
    "setup": "admin.setup",
    "share": "admin.api_commands",
    "snapshot": "admin.snapshots",
    "status": "admin.status",
    "target": "admin.targets",
    "tolerance": "admin.tolerance",
    "top": "admin.limits",
    "user": "admin.iam",
    "warehouse": "admin.warehouse",
    "watch": "watch",
}
"""The module in this package of each lazily imported command or alias. `serve` starts without loading them."""
_NOT_ON_WINDOWS: Final = frozenset(
    {
        "backup",
        "bench",
        "check",
        "cluster",
        "import",
        "restore",
        *SECTIONS["Migrate from MinIO"].split(),
    }
)
_EXIT_INTERRUPTED: Final = 130
"""The exit code with which shells report Ctrl-C."""


class Commands(click.Group):
    """A command group that imports each command on first use, and accepts the options of `server` before that word."""

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        """Move options of `server` that precede that word behind it, because MinIO accepts them on either side."""
        if "server" in arguments and arguments[0].startswith("-"):
            server = self.get_command(context, "server")
            if server is not None:
                options, remaining = leading_options(server, arguments)
                if remaining[:1] == ["server"]:
                    arguments = ["server", *options, *remaining[1:]]
        return super().parse_args(context, arguments)

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that the arguments name. On Windows, raise `StartupError` for one that does not work there."""
        if machine.is_windows() and arguments[0] in _NOT_ON_WINDOWS and "--help" not in arguments:
            from objstore.config.platforms import refuse_on_windows  # noqa: PLC0415 - see the module docstring

            refuse_on_windows(f"`{arguments[0]}`")
        return super().resolve_command(context, arguments)

    def list_commands(self, _context: click.Context) -> list[str]:
        return sorted({*self.commands, *_LAZY_COMMANDS})

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        """Return the command with this name, or None if there is none. Its module is imported at the first request."""
        if name in _LAZY_COMMANDS and name not in self.commands:
            module = import_module(f"objstore.cli.{_LAZY_COMMANDS[name]}")
            attribute = "import_" if name == "import" else name.replace("-", "_")
            self.add_command(getattr(module, attribute))
        return super().get_command(context, name)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands in the help by `SECTIONS`, instead of alphabetically."""
        for title, names in SECTIONS.items():
            rows = []
            for name in names.split():
                command = self.get_command(context, name)
                if command is not None:
                    # The padding aligns the descriptions of all sections.
                    rows.append((f"{command.name:<13}", command.short_help or ""))
            with formatter.section(title):
                formatter.write_dl(rows)


def main() -> None:
    """Run the command line; the entry point of `objstore-node`."""
    run_command(cli)


def run_command(command: click.Command) -> NoReturn:
    """Run a command with this process's arguments, print any error without a traceback, and exit."""
    machine.use_utf8_output()
    try:
        code = command.main(standalone_mode=False)
    except click.ClickException as error:
        error.show()
        code = error.exit_code
    except click.Abort:
        code = _EXIT_INTERRUPTED
    except StartupError as error:
        code = print_startup_error(error, "objstore-node cannot start:")
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        click.echo(f"Error: {error.strerror}", err=True)
        os._exit(1)  # Python would try to write the output again.
    sys.exit(code if isinstance(code, int) else 0)


@click.group(
    cls=Commands,
    help=_CLI_HELP,
    epilog=_CLI_EPILOG,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="objstore-node")
def cli() -> None:
    """The root of all commands."""


def _http_url(_context: click.Context, _parameter: click.Parameter, url: str | None) -> str | None:
    """Return the value of --url unchanged. Raise a usage error unless it is absent or an HTTP(S) URL."""
    if url is not None and not re.match(r"https?://[^/]", url):
        raise click.BadParameter(f"{url!r} is not http(s)://HOST[:PORT]")
    return url


@click.command(help=_HEALTHCHECK_HELP, short_help="Check whether a running server is ready.")
@click.option(
    "--url",
    metavar="URL",
    callback=_http_url,
    help="Base URL of the server.  [default: from the settings]",
)
@config_option
@click.option(
    "--timeout",
    "timeout_s",
    type=duration(1e-9),
    default=3.0,
    help="Time limit for the response.  [default: 3s]",
)
@json_option
def healthcheck(url: str | None, config: Path | None, timeout_s: float, *, is_json: bool) -> int:
    from objstore.health.readiness_probe import ask_readiness, own_url  # noqa: PLC0415

    try:
        server_url = url or own_url(os.environ, config)
    except StartupError as error:
        return print_startup_error(
            error, "objstore-node healthcheck cannot determine the server address:"
        )
    except ValueError as error:
        raise click.UsageError(f"address: {error}") from error
    is_ready, text = ask_readiness(server_url, timeout_s=timeout_s)
    with json_result(is_json=is_json) as result:
        result.update(url=server_url, is_ready=is_ready, message=text)
        click.echo(text, err=not is_ready)
    return 0 if is_ready else 1


@click.command("check", help=_CHECK_HELP, short_help="Verify the integrity of a store.")
@click.argument("dirs", metavar="DIR...", nargs=-1, required=True, type=VOLUME)
@json_option
def check_command(dirs: tuple[Path, ...], *, is_json: bool) -> int:
    from objstore.cli.cluster.check import print_check  # noqa: PLC0415 - see the module docstring
    from objstore.cli.directories import reach_store  # noqa: PLC0415 - see the module docstring
    from objstore.integrity.store_check import check_store  # noqa: PLC0415 - see the module docstring

    try:
        with reach_store(dirs) as (data, catalog):
            result = check_store([*data, *catalog])
    except StartupError as error:
        return print_startup_error(error, "objstore-node check cannot open the store:")
    return print_check(result, is_json=is_json)


@click.command(help=_VERSION_HELP, short_help="Show the versions of objstore and its libraries.")
@json_option
def version(*, is_json: bool) -> None:
    from objstore.observability.versions import version_lines, versions  # noqa: PLC0415

    echo_response(versions(), version_lines(), is_json=is_json)


hidden_flag(healthcheck, "--timeout", "--timeout-s")
for _command in (serve_command(), healthcheck, check_command, version):
    cli.add_command(_command)


if __name__ == "__main__":
    main()
