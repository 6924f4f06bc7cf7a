"""The commands `objstore-node cluster backup` and `restore`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from objstore.cli.cluster.options import node_options
from objstore.cli.errors import print_startup_error
from objstore.model.startup import StartupError

__all__ = ["backup", "restore"]

_HELP_OF_BACKUP = """Save in FILE what the nodes agree on: buckets, users, keys, settings, drives, and where data is placed.

Objects are not in it: they are on several machines. Each node has a copy of this, so FILE is needed only where all of them are
lost, or damaged. Secrets are in it as they are in the store, sealed: they open with the cluster secret, so save that, too.

\b
Examples:
  objstore-node cluster backup cluster.bak
  objstore-node cluster backup cluster.bak --config /etc/objstore.toml --json
"""
_HELP_OF_RESTORE = """Make a node's copy of what all agree on from FILE, where no node has one any more.

The node does not run, DIR is its first directory. Then start all nodes, and `cluster recover` begins etcd anew with that. What
was made or changed after the backup is not known. A copy that knows as much is left as it is.

\b
Example:
  objstore-node cluster restore cluster.bak /mnt/a
"""


@click.command(help=_HELP_OF_BACKUP, short_help="Save what the nodes agree on.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@node_options
def backup(config: Path | None, *, file: Path, is_json: bool, **given: str | None) -> int:
    """See the help."""
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415 - keeps --help fast

    try:
        saved, is_own = saving.save_control(given, os.environ, config, file)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was saved:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=is_own))
        return 0
    click.echo(f"{len(saved.items)} items of cluster {saved.cluster} are in {file}")
    if is_own:
        click.echo("etcd does not answer: this is what the node that was asked knows")
    return 0


@click.command(help=_HELP_OF_RESTORE, short_help="Give a node its copy back from a backup.")
@click.option("--json", "is_json", is_flag=True, help="One JSON document, for programs.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path, readable=False))
def restore(*, file: Path, directory: Path, is_json: bool) -> int:
    """See the help."""
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415 - keeps --help fast

    try:
        saved = saving.restore_copy(file, directory)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was changed:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=True))
        return 0
    click.echo(f"{directory} knows what the cluster agreed on at {saving.time_of(saved.at)}")
    click.echo("now start all nodes, and then: objstore-node cluster recover")
    return 0
