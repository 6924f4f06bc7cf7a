"""The commands `objstore-node cluster backup` and `restore`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from objstore.cli.cluster.options import node_options
from objstore.cli.errors import print_startup_error
from objstore.model.startup import StartupError

__all__ = ["backup", "restore"]

_HELP_OF_BACKUP = """Save the control store in FILE: buckets, users, keys, settings, drives and rings.

FILE holds no objects. To back up the whole cluster, run `objstore-node backup --to FOLDER` with the same options.

Every node mirrors the control store, so you need FILE only if all mirrors are lost or damaged. Its secrets are sealed with the
cluster secret, so keep a copy of that too.

\b
Examples:
  objstore-node cluster backup cluster.bak
  objstore-node cluster backup cluster.bak --config /etc/objstore.toml --json
"""
_HELP_OF_RESTORE = """Restore a node's mirror of the control store from FILE, if no node has one any more.

Stop the node first; DIR is its first directory. Then start all nodes and run `cluster recover`, which rebuilds etcd from the
mirror. Changes made after the backup are lost. A mirror that is at least as recent as FILE is not replaced.

For a folder that `objstore-node backup` made, use `objstore-node restore`.

\b
Example:
  objstore-node cluster restore cluster.bak /mnt/a
"""


@click.command(help=_HELP_OF_BACKUP, short_help="Save the control store, without objects.")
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


@click.command(help=_HELP_OF_RESTORE, short_help="Restore the control store on a node.")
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
