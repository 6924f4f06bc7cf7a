"""The command `objstore-node serve`, with an option for each setting. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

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

STARTED_S: Final = time.monotonic()
"""The monotonic time at which the command line was loaded. The banner counts the duration of the start from it."""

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
_COMMON_SETTINGS: Final = frozenset(
    {
        "address",
        "console_address",
        "buckets",
        "region",
        "tls_cert",
        "tls_key",
        "workers",
        "dev",
        "throwaway",
    }
)
"""The settings whose options the help lists first, instead of in their groups."""
_OPTION_COLUMNS_MAX: Final = 22
"""In the help, an option that is wider than this has its description on the next line."""


def _serve(dirs: tuple[Path, ...], config: Path | None, **options: Any) -> int:
    """Run `objstore-node serve` with its parsed command line, and return the exit code."""
    from objstore.minio_takeover.detection import with_takeover  # noqa: PLC0415 - see the module docstring
    from objstore.server import launch  # noqa: PLC0415

    settings = read_settings(dirs, config, options)
    launch.warn_of_minio_variables()
    open_node = with_takeover(launch.plain_opener(), settings)
    return launch.run_server(settings, open_node, started_s=STARTED_S)


def read_settings(
    dirs: tuple[Path, ...], config: Path | None, options: Mapping[str, Any]
) -> Settings:
    """Load and validate the settings of a server that is about to start, and open its log. Raises `StartupError`."""
    from objstore.config.sources import load_settings  # noqa: PLC0415 - see the module docstring
    from objstore.server.launch import prepare_start  # noqa: PLC0415

    # An option that was not given is None, or an empty tuple if it is repeatable.
    flags = {name: value for name, value in options.items() if value not in (None, ())}
    if dirs:
        flags["dirs"] = dirs
    settings = load_settings(flags=flags, environ=os.environ, config_file=config, is_server=True)
    prepare_start(settings)
    return settings


def serve_command(serve: Callable[..., int] = _serve) -> click.Command:
    """Return the command `serve`. It calls `serve` with the directories, the settings file and the options.

    The test kit passes its own function, so that its servers have the same command line.
    """
    directories = click.Argument(["dirs"], metavar="DIR...", nargs=-1, type=VOLUME, required=False)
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


def setting_options() -> list[click.Option]:
    """Return a new option for each setting that has one. Its parameter has the name of the setting."""
    return [_SettingOption(row) for row in setting_rows() if row.flag]


class _ServeCommand(click.Command):
    """A command whose help lists the options in groups, with the common ones first."""

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        records_by_title: dict[str, list[tuple[str, str]]] = {"Common": []}
        for option in self.get_params(context):
            if not isinstance(option, click.Option):
                continue
            record = option.get_help_record(context)
            if record is None:  # A hidden option.
                continue
            title = "Common"
            if isinstance(option, _SettingOption) and option.name not in _COMMON_SETTINGS:
                title = GROUP_TITLES[option.row.group]
            records_by_title.setdefault(title, []).append(record)
        for title, records in records_by_title.items():
            with formatter.section(f"{title} options"):
                formatter.write_dl(records, col_max=_OPTION_COLUMNS_MAX)


class _SettingOption(click.Option):
    """The option of a setting. Values stay strings, because all sources share one set of parsers.

    Paths are not checked here: the code that opens them gives better errors than click.
    """

    def __init__(self, row: SettingRow) -> None:
        self.row = row
        names = [
            *row.flags,
            row.name,
        ]  # click takes the word without dashes as the parameter's name.
        if row.kind is Kind.FLAG:
            super().__init__(names, is_flag=True, default=None, help=_help_text(row))
            return
        # The setup file is collected like a list only so that `_only_setup_file` can reject a second one.
        is_setup_file = row.name == "setup_file"
        super().__init__(
            names,
            type=RespondingPath(readable=False) if row.kind is Kind.PATH else str,
            metavar=_placeholder(row),
            multiple=row.kind in {Kind.TEXTS, Kind.PATHS} or is_setup_file,
            callback=_only_setup_file if is_setup_file else None,
            default=None,
            help=_help_text(row),
            shell_complete=self._matching_choices if row.choices else None,
        )

    def get_help_record(self, _context: click.Context) -> tuple[str, str]:
        """Return the two columns of this option in the help. They show only the documented flag, without its aliases."""
        flag = self.opts[0]
        usage = f"{flag} {self.metavar}" if self.metavar else flag
        return usage, self.help or ""

    def _matching_choices(
        self, _context: click.Context, _parameter: click.Parameter, prefix: str
    ) -> list[str]:
        """Return the setting's choices that start with what the user has typed, for tab completion."""
        return [choice for choice in self.row.choices if choice.startswith(prefix)]


def _help_text(row: SettingRow) -> str:
    """Return the help of a setting's option: its meaning, its default if it has one, and its environment variable."""
    variable = f"env {row.envs[0]}"
    if row.default in (None, "", False, ()):
        return f"{row.meaning}  [{variable}]"
    default = format_duration(row.default) if row.kind is Kind.SECONDS else row.default
    return f"{row.meaning}  [default {default}; {variable}]"


def _placeholder(row: SettingRow) -> str:
    """Return the word that stands for an option's value in the help, such as `DIR` or `text|json`."""
    if row.choices:
        return "|".join(row.choices)
    if row.kind is Kind.PATHS:
        return "DIR"
    return str(row.kind.value).removesuffix("...")


def _only_setup_file(_context: click.Context, _option: click.Parameter, files: Any) -> Any:
    """Return the setup file that the command line names, or None. Raise a usage error if it names different ones.

    Other repeated options keep their last value. Here, that would remove the users of the first file.
    """
    if not files:
        return None
    if len(set(files)) > 1:
        raise click.BadParameter("a store has one setup file: merge the files into one")
    return files[0]
