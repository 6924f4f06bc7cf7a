"""The command line, `objstore-node`.

Only what the help needs is imported here. Each command imports the rest when it runs, so `--help` is fast. A startup error is
printed as a plain message with a next step, without a traceback, and gives exit code 2.
"""

from __future__ import annotations

import errno
import os
import re
import sys
import time
from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import click

from objstore import __version__
from objstore.cli.errors import print_startup_error
from objstore.cli.go_flags import leading_options
from objstore.cli.options import (
    PATH,
    VOLUME,
    RespondingPath,
    config_option,
    duration,
    hidden_flag,
    json_option,
)
from objstore.cli.output import echo_response, json_result
from objstore.config.quantities import format_duration
from objstore.config.setting_table import Kind, SettingRow
from objstore.config.settings import GROUP_TITLES, Settings, setting_rows
from objstore.config.volumes import concerns_minio
from objstore.model.startup import StartupError
from objstore.operating_system import machine

if TYPE_CHECKING:
    from collections.abc import Sequence

    from objstore.minio_takeover.start import OpenNode
    from objstore.model.targets import Target

__all__ = [
    "SECTIONS",
    "Commands",
    "announce",
    "cli",
    "main",
    "prepare_start",
    "read_settings",
    "run_command",
    "run_node",
    "serve_command",
    "setting_options",
]

_STARTED_S = time.monotonic()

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
_SERVE_HELP = """Run the S3 server with its data in the directories DIR.

Every option can also be set as an environment variable, or in a TOML file (--log-level is the key log_level). Options override
variables, and variables override the file. Repeat an option to give a list.

Set the root keys with OBJSTORE_ROOT_ACCESS_KEY and OBJSTORE_ROOT_SECRET_KEY, or append _FILE to read them from files. Otherwise
the first start generates them and saves them in DIR/root-keys.toml.

Ctrl-C, SIGTERM or closing the terminal stops the server after in-flight requests have finished.

To keep the command line, variables and defaults of an existing MinIO setup, use `objstore-node server`.

\b
Examples:
  objstore-node serve --dev
  objstore-node serve --throwaway --bucket photos
  objstore-node serve ./data
  objstore-node serve ./data --bucket photos --bucket backups
  objstore-node serve /mnt/a /mnt/b /mnt/c --address 0.0.0.0:9000
  objstore-node serve ./data --tls-cert chain.pem --tls-key key.pem
  objstore-node serve --config /etc/objstore/objstore.toml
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
_COMMON_SETTINGS = frozenset(
    {"address", "console_address", "buckets", "region", "tls_cert", "tls_key", "workers", "dev"}
    | {"throwaway"}
)
_MINIO_KEYS = (
    *("MINIO_ROOT_USER", "MINIO_ROOT_USER_FILE", "MINIO_ACCESS_KEY", "MINIO_ACCESS_KEY_FILE"),
    *("MINIO_VOLUMES", "MINIO_OPTS", "MINIO_CONFIG_ENV_FILE", "MINIO_DEFAULT_BUCKETS"),
)
"""Variables that show that the operator expects MinIO's behavior."""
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
    **{name: name for name in ("backup", "capacity", "clock", "minio", "scrub", "server", "watch")},
    **{name: f"admin.{name}" for name in ("ldap", "lifecycle", "pitr", "replication", "tolerance")},
    **{
        name: f"admin.{name}s"
        for name in ("bucket", "drive", "job", "report", "snapshot", "target")
    },
    **dict.fromkeys(("access", "key", "policy", "user"), "admin.iam"),
    **dict.fromkeys(("explain", "locate", "search", "share"), "admin.api_commands"),
    "status": "admin.status",
    "root-key": "admin.root_keys",
    **dict.fromkeys(("master-key", "master-keys"), "master_keys"),
    **dict.fromkeys(("limit", "top"), "admin.limits"),
    **dict.fromkeys(("apply", "setup"), "admin.setup"),
    "account": "admin.buckets",
    "bench": "bench.command",
    "cleanup-minio": "cleanup_minio",
    "cluster": "cluster.commands",
    "compression": "admin.compression",
    "import": "importing",
    "review-minio": "review_minio",
    "install-minio": "minio",
    "reports": "admin.reports",
    "restore": "restore",
    "resume": "admin.jobs",
    "warehouse": "admin.warehouse",
}
"""The module of each lazily imported command or alias. `serve` starts without loading them."""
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


class Commands(click.Group):
    """A command group that imports each command on first use, and accepts the options of `server` before that word."""

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        may_be_server = "server" in arguments and arguments[0].startswith("-")
        if may_be_server and (server := self.get_command(context, "server")):
            options, rest = leading_options(server, arguments)
            if rest[:1] == ["server"]:
                arguments = ["server", *options, *rest[1:]]
        return super().parse_args(context, arguments)

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if machine.is_windows() and arguments[0] in _NOT_ON_WINDOWS and "--help" not in arguments:
            from objstore.config.platforms import refuse_on_windows  # noqa: PLC0415 - see the module docstring

            refuse_on_windows(f"`{arguments[0]}`")
        return super().resolve_command(context, arguments)

    def list_commands(self, _context: click.Context) -> list[str]:
        return sorted({*self.commands, *_LAZY_COMMANDS})

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        """Return the command of a name, None if there is none."""
        if name in _LAZY_COMMANDS and name not in self.commands:
            attribute = "import_" if name == "import" else name.replace("-", "_")
            self.add_command(
                getattr(import_module(f"objstore.cli.{_LAZY_COMMANDS[name]}"), attribute)
            )
        return super().get_command(context, name)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        for title, names in SECTIONS.items():
            commands = filter(None, (self.get_command(context, name) for name in names.split()))
            with formatter.section(title):
                formatter.write_dl([(f"{one.name:<13}", one.short_help or "") for one in commands])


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
        code = 130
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


def _serve(dirs: tuple[Path, ...], config: Path | None, **options: Any) -> int:
    settings = read_settings(dirs, config, options)
    if unread := [name for name in _MINIO_KEYS if os.environ.get(name)]:
        import structlog  # noqa: PLC0415 - see the module docstring

        structlog.get_logger("objstore.serve").warning(
            "minio_variables_ignored",
            variables=unread,
            hint="`serve` ignores MINIO_* variables; `objstore-node server` reads them",
        )
    return run_node(settings)


def run_node(
    settings: Settings,
    open_with: OpenNode | None = None,
    *,
    targets: Sequence[Target] = (),
) -> int:
    """Serve until a signal arrives, and return the exit code. `open_with` replaces the default way to open the node.

    `targets` apply to an in-place import from MinIO.
    """
    from functools import partial  # noqa: PLC0415 - see the module docstring

    from objstore.config.platforms import fit_platform  # noqa: PLC0415
    from objstore.observability.logs import startup_errors_logged  # noqa: PLC0415
    from objstore.operating_system.clock import SystemClock  # noqa: PLC0415
    from objstore.server.node import open_node  # noqa: PLC0415
    from objstore.server.serve import run  # noqa: PLC0415

    settings = fit_platform(settings)
    open_here = open_with or partial(open_node, clock=SystemClock())
    if any(settings.storage.import_minio or concerns_minio(one) for one in settings.storage.dirs):
        from objstore.minio_takeover.start import open_imported  # noqa: PLC0415

        open_here = partial(open_imported, open_here, targets=targets)
    with startup_errors_logged(settings.log):
        if settings.throwaway:
            from objstore.testing.process.throwaway import throwaway_node  # noqa: PLC0415

            settings, open_here = throwaway_node(settings, open_here)
        return run(settings, open_here, announce=announce, started_s=_STARTED_S)


def read_settings(
    dirs: tuple[Path, ...], config: Path | None, options: Mapping[str, Any]
) -> Settings:
    """Return the settings of a server that is about to start, with its log open. Raises `StartupError`."""
    from objstore.config.sources import load_settings  # noqa: PLC0415

    flags = {name: value for name, value in options.items() if value not in (None, ())}
    if dirs:
        flags["dirs"] = dirs
    settings = load_settings(flags=flags, environ=os.environ, config_file=config, is_server=True)
    prepare_start(settings)
    return settings


def prepare_start(settings: Settings, command: str = "serve") -> None:
    """Open the log and validate the settings. Raises `StartupError`."""
    from objstore.config.validation import check  # noqa: PLC0415 - see the module docstring
    from objstore.observability.logs import configure_logs, startup_errors_logged  # noqa: PLC0415
    from objstore.operating_system.hung_directories import log_late_directories  # noqa: PLC0415

    for stream in filter(None, (sys.stdout, sys.stderr)):
        machine.append_always(stream)
    configure_logs(settings.log)
    log_late_directories()
    if settings.throwaway:
        from objstore.testing.process.throwaway import relax_limits  # noqa: PLC0415

        relax_limits()
    with startup_errors_logged(settings.log):
        if problems := check(settings):
            raise StartupError(*problems, next_step=f"see `objstore-node {command} --help`")


def announce(text: str) -> None:
    """Show a text at the terminal, as long as there is one."""
    from objstore.observability.nonblocking_output import NonBlockingOutput  # noqa: PLC0415 - see the module docstring

    output = NonBlockingOutput(sys.stdout)
    output.write(f"{text}\n")
    output.flush()


class _SettingOption(click.Option):
    """The option of a setting. Values stay strings, because all sources share one set of parsers.

    Paths are not checked here: the code that opens them gives better errors than click.
    """

    def __init__(self, row: SettingRow) -> None:
        self.row = row
        notes = [f"env {row.envs[0]}"]
        if row.default not in (None, "", False, ()):
            shown = format_duration(row.default) if row.kind is Kind.SECONDS else row.default
            notes.insert(0, f"default {shown}")
        names, help_text = [*row.flags, row.name], f"{row.meaning}  [{'; '.join(notes)}]"
        if row.kind is Kind.FLAG:
            super().__init__(names, is_flag=True, default=None, help=help_text)
            return
        word = "DIR" if row.kind is Kind.PATHS else row.kind.value.removesuffix("...")
        super().__init__(
            names,
            type=RespondingPath(readable=False) if row.kind is Kind.PATH else str,
            metavar="|".join(row.choices) or word,
            multiple=row.kind in {Kind.TEXTS, Kind.PATHS} or row.name == "setup_file",
            callback=_only_setup_file if row.name == "setup_file" else None,
            default=None,
            help=help_text,
            shell_complete=_complete(row.choices) if row.choices else None,
        )

    def get_help_record(self, _context: click.Context) -> tuple[str, str]:
        """Show only the documented flag, without its alias."""
        return f"{self.opts[0]} {self.metavar or ''}".rstrip(), self.help or ""


def _only_setup_file(_context: click.Context, _option: click.Parameter, files: Any) -> Any:
    """Other options keep their last value. Here, that would remove the users of the first file."""
    if len(set(files or ())) > 1:
        raise click.BadParameter("a store has one setup file: merge the files into one")
    return files[0] if files else None


class _ServeCommand(click.Command):
    """A command whose help lists the options in groups, with the common ones first."""

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        groups: dict[str, list[tuple[str, str]]] = {"Common": []}
        for option in self.get_params(context):
            title = "Common"
            if isinstance(option, _SettingOption) and option.name not in _COMMON_SETTINGS:
                title = GROUP_TITLES[option.row.group]
            if isinstance(option, click.Option) and (record := option.get_help_record(context)):
                groups.setdefault(title, []).append(record)
        for title, records in groups.items():
            with formatter.section(f"{title} options"):
                formatter.write_dl(records, col_max=22)


def _complete(choices: tuple[str, ...]) -> Callable[[Any, Any, str], list[str]]:
    return lambda _context, _parameter, begun: [c for c in choices if c.startswith(begun)]


def setting_options() -> list[click.Option]:
    """Return a new option for each setting that has one. Its parameter has the name of the setting."""
    return [_SettingOption(row) for row in setting_rows() if row.flag]


def serve_command(serve: Callable[..., int] = _serve) -> click.Command:
    """Make the command `serve`; `serve` gets the directories, the file of settings and the options."""
    directories = click.Argument(
        ["dirs"],
        metavar="DIR...",
        nargs=-1,
        type=VOLUME,
        required=False,
    )
    config = click.Option(
        ["--config"],
        type=PATH,
        metavar="FILE",
        help="Read settings from this TOML file.  [env OBJSTORE_CONFIG]",
    )
    return _ServeCommand(
        "serve",
        callback=serve,
        params=[directories, config, *setting_options()],
        help=_SERVE_HELP,
        short_help="Run the S3 server.",
    )


def _http_url(_context: click.Context, _parameter: click.Parameter, url: str | None) -> str | None:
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
    from objstore.cli.healthcheck import ask_readiness, own_url  # noqa: PLC0415

    try:
        asked = url or own_url(os.environ, config)
    except StartupError as error:
        return print_startup_error(
            error, "objstore-node healthcheck cannot determine the server address:"
        )
    except ValueError as error:
        raise click.UsageError(f"address: {error}") from error
    is_ready, text = ask_readiness(asked, timeout_s=timeout_s)
    with json_result(is_json=is_json) as result:
        result.update(url=asked, is_ready=is_ready, message=text)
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
