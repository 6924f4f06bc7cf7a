"""The command `objstore-node cluster recover`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from objstore.cli.cluster.options import node_options
from objstore.cli.errors import print_startup_error
from objstore.model.startup import StartupError

__all__ = ["recover"]

_HELP_OF_RECOVER = """Begin etcd anew, where it is lost for good, with what the nodes know.

Start all nodes that there are, also those that wait for etcd. Whatever was acknowledged is in the copy of a node, so each has to
answer; one that is lost for good is named with --without. It is refused where etcd answers, or can be had back. The node that is
asked runs the new etcd, and the others join. Everything that exists can be read and written meanwhile.

Exit code: 0 nothing is missing; 1 something may be, which is named; 2 nothing was changed.

\b
Examples:
  objstore-node cluster recover --config /etc/objstore.toml
  objstore-node cluster recover --without 10.0.0.3:9002
"""


@click.command(help=_HELP_OF_RECOVER, short_help="Begin etcd anew, where it is lost for good.")
@click.option("--without", multiple=True, metavar="HOST:PORT", help="A node that is lost for good.")
@node_options
def recover(
    config: Path | None, *, without: tuple[str, ...], is_json: bool, **given: str | None
) -> int:
    """See the help."""
    import msgspec  # noqa: PLC0415 - keeps --help fast

    from objstore.cli.cluster.recover import ask_for_recovery, recovery_lines  # noqa: PLC0415

    try:
        recovered = ask_for_recovery(given, os.environ, config, without)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was recovered:")
    for line in [msgspec.json.encode(recovered).decode()] if is_json else recovery_lines(recovered):
        click.echo(line)
    return 1 if recovered.not_heard or recovered.backup_at else 0
