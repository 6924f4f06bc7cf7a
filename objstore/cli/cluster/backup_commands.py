"""The commands `objstore-node cluster backup` and `restore`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from objstore.cli.cluster.options import node_options
from objstore.cli.errors import print_startup_error
from objstore.model.plural import counted
from objstore.model.startup import StartupError

__all__ = ["backup", "restore"]

_HELP_OF_BACKUP = """Back up the control store to FILE: buckets, users, keys, settings, drives and rings.

FILE holds no objects. To back up the whole cluster, run `objstore-node backup --to FOLDER` with the same options.

Every node mirrors the control store, so you need FILE only if all mirrors are lost or damaged. Its secrets are encrypted with the
cluster secret, so keep a copy of that too. Master keys are in plaintext, unless a KMS secret key or Vault protects them.

\b
Examples:
  objstore-node cluster backup cluster.bak
  objstore-node cluster backup cluster.bak --config /etc/objstore.toml --json
"""
_HELP_OF_RESTORE = """Restore a node's mirror of the control store from FILE, if no node has one any more.

Stop the node first; DIR is its first directory. Then start all nodes and run `cluster recover`, which rebuilds etcd from the
mirror. Changes made after the backup are lost. A mirror that is at least as recent as FILE is not replaced.

To restore a backup from `objstore-node backup`, use `objstore-node restore`.

\b
Example:
  objstore-node cluster restore cluster.bak /mnt/a
"""


@click.command(help=_HELP_OF_BACKUP, short_help="Back up the control store, without objects.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@node_options
def backup(config: Path | None, *, file: Path, is_json: bool, **given: str | None) -> int:
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415 - keeps --help fast

    try:
        saved, is_own = saving.save_control(given, os.environ, config, file)
    except StartupError as error:
        return print_startup_error(error, "No backup was created:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=is_own))
        return 0
    click.echo(f"Saved {counted(len(saved.items), 'record')} of cluster {saved.cluster} to {file}")
    if is_own:
        click.echo(
            "etcd does not respond, so the backup comes from this node's mirror and may lack recent changes."
        )
    return 0


@click.command(help=_HELP_OF_RESTORE, short_help="Restore the control store on a node.")
@click.option("--json", "is_json", is_flag=True, help="Output JSON.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path, readable=False))
def restore(*, file: Path, directory: Path, is_json: bool) -> int:
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415 - keeps --help fast

    try:
        saved = saving.restore_copy(file, directory)
    except StartupError as error:
        return print_startup_error(error, "Nothing was changed:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=True))
        return 0
    click.echo(
        f"Restored the control store in {directory} to its state at {saving.time_of(saved.at)}"
    )
    click.echo("Next step: start all nodes, then run: objstore-node cluster recover")
    return 0
