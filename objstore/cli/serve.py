"""The command `objstore-node serve`, with an option for each setting. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click

from objstore.cli.options import (
    PATH,
    VOLUME,
    RespondingPath,
)
from objstore.config.quantities import format_duration
from objstore.config.setting_table import Kind, SettingRow
from objstore.config.settings import GROUP_TITLES, Settings, setting_rows

__all__ = ["STARTED_S", "read_settings", "serve_command", "setting_options"]

STARTED_S = time.monotonic()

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
_COMMON_SETTINGS = frozenset(
    {"address", "console_address", "buckets", "region", "tls_cert", "tls_key", "workers", "dev"}
    | {"throwaway"}
)
_MINIO_KEYS = (
    *("MINIO_ROOT_USER", "MINIO_ROOT_USER_FILE", "MINIO_ACCESS_KEY", "MINIO_ACCESS_KEY_FILE"),
    *("MINIO_VOLUMES", "MINIO_OPTS", "MINIO_CONFIG_ENV_FILE", "MINIO_DEFAULT_BUCKETS"),
)
"""Variables that show that the operator expects MinIO's behavior."""


def _serve(dirs: tuple[Path, ...], config: Path | None, **options: Any) -> int:
    from objstore.minio_takeover.opener import with_takeover  # noqa: PLC0415 - see the module docstring
    from objstore.server.launch import plain_opener, run_server  # noqa: PLC0415

    settings = read_settings(dirs, config, options)
    if unread := [name for name in _MINIO_KEYS if os.environ.get(name)]:
        import structlog  # noqa: PLC0415 - see the module docstring

        structlog.get_logger("objstore.serve").warning(
            "minio_variables_ignored",
            variables=unread,
            hint="`serve` ignores MINIO_* variables; `objstore-node server` reads them",
        )
    return run_server(settings, with_takeover(plain_opener(), settings), started_s=STARTED_S)


def read_settings(
    dirs: tuple[Path, ...], config: Path | None, options: Mapping[str, Any]
) -> Settings:
    """Return the settings of a server that is about to start, with its log open. Raises `StartupError`."""
    from objstore.config.sources import load_settings  # noqa: PLC0415
    from objstore.server.launch import prepare_start  # noqa: PLC0415

    flags = {name: value for name, value in options.items() if value not in (None, ())}
    if dirs:
        flags["dirs"] = dirs
    settings = load_settings(flags=flags, environ=os.environ, config_file=config, is_server=True)
    prepare_start(settings)
    return settings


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
