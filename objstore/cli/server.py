"""The command `objstore-node server`, which accepts MinIO's command line and variables, and then runs like `serve`."""

from __future__ import annotations

import os
from functools import partial
from typing import Any

import click

from objstore.cli.go_flags import leading_options
from objstore.cli.options import PATH
from objstore.cli.serve import STARTED_S, setting_options
from objstore.config.minio.variables import MinioVariables

__all__ = ["server"]

_HELP = """Serve S3 with MinIO's command line, MINIO_* variables and defaults.

A VOLUME is a directory, or a URL for a cluster. {1...4} expands to a range. Without arguments, MINIO_VOLUMES is used.
MINIO_ROOT_USER and MINIO_ROOT_PASSWORD set the root keys; without them, the first start generates random ones.

Unlike `serve`, this listens on all addresses, allows all origins in buckets without CORS rules, ignores canned ACLs, and creates
a bucket for each empty directory in a volume. OBJSTORE_* variables take precedence over MINIO_* variables. The startup banner
lists the variables that were ignored. The options of `serve` work here too, except for its settings file: use OBJSTORE_CONFIG.

With OBJSTORE_IMPORT_MINIO=true, the first start on the volumes of a standalone MinIO imports its data, and leaves its files
unchanged. `objstore-node review-minio DIR` is its dry run, and `objstore-node cleanup-minio DIR` removes those files later.

\b
Examples:
  objstore-node server /data --console-address :9001
  objstore-node server '/mnt/disk{1...4}'
  objstore-node server 'http://node{1...4}/data{1...2}'
"""


class _MinioCommand(click.Command):
    """A command that also takes options from `MINIO_OPTS`, and accepts Go's forms of options, such as `-address`."""

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        remaining = [*MinioVariables(os.environ).words("MINIO_OPTS"), *arguments]
        normalized: list[str] = []
        while remaining and remaining[0] != "--":
            options, after_options = leading_options(self, remaining)
            if options:
                normalized += options
                remaining = after_options
            else:  # The next word is a volume, or an unknown option that click will reject.
                normalized += after_options[:1]
                remaining = after_options[1:]
        return super().parse_args(context, normalized + remaining)


@click.command(
    cls=_MinioCommand,
    help=_HELP,
    short_help="Replace `minio server`, with MinIO's options and defaults.",
)
@click.argument("volumes", metavar="VOLUME...", nargs=-1)
@click.option("--address", metavar="HOST:PORT", help="S3 address.  [default: :9000]")
@click.option("--console-address", metavar="HOST:PORT", help="Console address.  [default: :9001]")
@click.option(
    "-S",
    "--certs-dir",
    type=PATH,
    help="Serve HTTPS if this directory has public.crt and private.key.  [default: ~/.minio/certs]",
)
@click.option("-C", "--config-dir", type=PATH, help="Look for certificates in PATH/certs.")
@click.option("-q", "--quiet", is_flag=True, help="Log only warnings and errors.")
@click.option("--json", is_flag=True, help="Log in JSON.")
@click.option("--anonymous", is_flag=True, help="No effect: logs never contain secrets.")
@click.option("--compat", is_flag=True, hidden=True, help="No effect.")
@click.option("--no-compat", is_flag=True, hidden=True, help="The same as --ignore-etags.")
@click.option(
    "--ignore-etags", is_flag=True, help="Import objects whose ETags are not their MD5 digests."
)
@click.option("--idle-timeout", metavar="DURATION", help="Close idle connections after this time.")
@click.option("--read-header-timeout", metavar="DURATION", help="Time limit for request headers.")
@click.option("--shutdown-timeout", metavar="DURATION", help="Time limit for a graceful shutdown.")
@click.option("--strip-leading-slashes", is_flag=True, help="Read the key /a as a, as MinIO does.")
def server(volumes: tuple[str, ...], **options: Any) -> int:
    # The imports are deferred, so that `--help` is fast and a mistake in the settings is reported at once.
    from objstore.minio_takeover.detection import with_takeover  # noqa: PLC0415
    from objstore.minio_takeover.translation import translate  # noqa: PLC0415
    from objstore.server import launch  # noqa: PLC0415

    translation = translate(volumes, options, os.environ, is_server=True)
    settings = translation.settings
    launch.prepare_start(settings, "server")

    from objstore.minio_takeover.stand_in import open_translated  # noqa: PLC0415
    from objstore.operating_system.clock import SystemClock  # noqa: PLC0415

    open_stand_in = partial(open_translated, translation, clock=SystemClock())
    open_node = with_takeover(open_stand_in, settings, translation.targets)
    return launch.run_server(settings, open_node, started_s=STARTED_S)


def _add_serve_options(command: click.Command) -> None:
    """Add the options of `serve` as hidden options, because the server's messages name them. MinIO's flags take precedence."""
    minio_flags = set()
    for parameter in command.params:
        minio_flags.update(parameter.opts)
    for option in setting_options():
        option.opts = [flag for flag in option.opts if flag not in minio_flags]
        option.hidden = True
        if option.opts:
            command.params.append(option)


_add_serve_options(server)
