"""The command `objstore-node cluster recover`."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import click

from objstore.cli.cluster.failures import print_failure
from objstore.cli.cluster.options import node_options
from objstore.model.startup import StartupError

__all__ = ["recover"]

_HELP_OF_RECOVER = """Restore service after etcd or the catalog has permanently lost its majority.

Start every surviving node first, even if it cannot finish its startup. Turn the lost nodes off, and list each with --without.

The command prints its plan and what may be missing, and then acts without asking. It rebuilds etcd from the newest copy on any
node. Each metadata partition without a majority continues from its most advanced surviving replica; the lost nodes are then
removed, and can return only with empty directories. An interrupted recovery can be repeated.

Exit code: 0 nothing is missing; 1 something may be missing, as printed; 2 nothing was changed; 3 interrupted.

\b
Examples:
  objstore-node cluster recover --config /etc/objstore.toml
  objstore-node cluster recover --without 10.0.0.2 --without 10.0.0.3 --dry-run
"""


@click.command(help=_HELP_OF_RECOVER, short_help="Restore service after losing most nodes or etcd.")
@click.option(
    "--without", multiple=True, metavar="HOST:PORT", help="A permanently lost node (repeatable)."
)
@click.option("--dry-run", is_flag=True, help="Print the plan and what may be missing, and stop.")
@node_options
def recover(
    config: Path | None,
    *,
    without: tuple[str, ...],
    dry_run: bool,
    is_json: bool,
    **given: str | None,
) -> int:
    import msgspec  # noqa: PLC0415 - keeps --help fast

    from objstore.cli.cluster.connection import dial_node  # noqa: PLC0415
    from objstore.cli.cluster.recover import result_lines, run_recovery  # noqa: PLC0415
    from objstore.membership.cluster_recovery import RecoverCommand  # noqa: PLC0415

    command, show = RecoverCommand(without, dry_run), partial(click.echo, err=is_json)
    try:
        report = dial_node(
            given, os.environ, config, partial(run_recovery, command=command, show=show)
        )
    except StartupError as error:
        return print_failure(error, "Nothing was recovered:")
    for line in [msgspec.json.encode(report).decode()] if is_json else result_lines(report):
        click.echo(line)
    return 0 if report.is_complete else 1
