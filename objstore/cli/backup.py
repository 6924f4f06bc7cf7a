"""The commands `objstore-node backup` and `objstore-node restore`. At load time it imports only what their help needs."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.errors import print_startup_error
from objstore.config.text import printable
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.integrity.backup.folder import Backup

__all__ = ["backup", "restore"]

_LINE_S: Final = 0.2

_REPLICA_WARNING: Final = "warning: damaged files for which the backup has an intact replica"
_REPLICA_STEP: Final = "run `objstore-node check` on the store, and replace the directory with the damaged file like a dead disk."
_LOST_STEP: Final = (
    "run `objstore-node check` on the store. Upload lost objects again or copy them from an earlier backup; "
    "--keep does not remove the last one that can hold them."
)
_CLUSTER_LOST_STEP: Final = (
    "start the nodes that are down and back up again. `objstore-node cluster check` lists the objects that are lost; "
    "--keep does not remove the last backup that can hold them."
)
_NEW_CLUSTER: Final = (
    "This is a standalone store with a new ID. To make it a cluster again, create a new cluster secret, and start it with the "
    "cluster options as the first node of --join. The other nodes start with empty directories."
)
_MISSING_STEP: Final = (
    "start the server, then run `objstore-node check` on its directories: it lists those of these objects that answer with "
    "an error. Upload them again, copy them from another backup restored with --as-new, or delete them; upload the parts of "
    "an open upload again. Backups of earlier versions can lack the data of writes that were in flight while they were taken."
)

_BACKUP_HELP: Final = """Back up a standalone store or a cluster, including all objects.

Standalone store: name all its directories, including any whose disk has failed. Its server may be running.

Cluster: name no directory, but any running node and the cluster secret, as for the `cluster` commands. The backup is read over
the network from any machine, while clients keep writing, and holds one copy of the data.

Each backup is a self-contained folder below FOLDER, so you can remove any of them. Shards that the previous backup has are
linked, not copied. A backup also holds the root keys: keep it as safe as the store.

A copy that is made by other means while the server runs lacks objects. On the same disk a backup helps against deletes only.

Exit code: 0; 1 when the backup is incomplete, and the output says how; 2 when no backup was made.

\b
Examples:
  objstore-node backup ./data --to /mnt/backup
  objstore-node backup /mnt/a /mnt/b /mnt/c --to /mnt/backup --keep 14
  objstore-node backup --to /mnt/backup --config /etc/objstore.toml
  objstore-node backup --to /mnt/backup --peer-address 10.0.0.1:9002 \\
      --cluster-secret-file cluster.key
"""
_RESTORE_HELP: Final = """Make a store from a backup.

Needs as many empty directories as the store had. The catalog and all object data are verified. Then start the server with them.

The backup of a cluster needs one directory. It becomes a standalone store with a new ID, which can then be the first node of a
new cluster.

Exit code: 0; 1 when the store was restored with problems, which are named; 2 when no store was made.

\b
Examples:
  objstore-node restore /backup/2027-01-05T02-00-00Z --to ./data
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a --to /mnt/b
"""


class _Line:
    """A progress line, shown only on a terminal."""

    def __init__(self, verb: str) -> None:
        self._verb = verb
        self._next_s = 0.0
        self._is_shown = sys.stderr.isatty()

    def show(self, done: int, total: int, copied_bytes: int = 0) -> None:
        """Show how many shards are done."""
        share = f"{done / total:.0%}" if total else ""
        size = f", {copied_bytes / 1e6:,.0f} MB copied" if copied_bytes else ""
        self._draw(f"{self._verb} {done:,} of {total:,} shards {share}{size}")

    def show_catalog(self, done: int, total: int, read_bytes: int) -> None:
        """Show how many partitions of a cluster's catalog are done."""
        self._draw(f"read {done} of {total} catalog partitions, {read_bytes / 1e6:,.0f} MB")

    def _draw(self, text: str) -> None:
        now = time.monotonic()
        if self._is_shown and now >= self._next_s:
            self._next_s = now + _LINE_S
            click.echo(f"\r\x1b[2K{text}", nl=False, err=True)

    def end(self) -> None:
        """Erase the progress line."""
        if self._is_shown:
            click.echo("\r\x1b[2K", nl=False, err=True)


@click.command(help=_BACKUP_HELP, short_help="Back up a standalone store or a cluster.")
@click.argument(
    "dirs",
    metavar="[DIR]...",
    nargs=-1,
    type=click.Path(path_type=Path, readable=False),
)
@click.option(
    "--to",
    metavar="FOLDER",
    required=True,
    type=click.Path(path_type=Path, readable=False),
    help="Where backups are kept; best on another disk.",
)
@click.option(
    "--keep",
    metavar="COUNT",
    type=click.IntRange(min=1),
    help="Afterwards, remove all but this many of the newest backups. The newest complete one always stays.  [default: all stay]",
)
@click.option("--peer-address", metavar="HOST:PORT", help="Cluster: any running node.")
@click.option(
    "--cluster-secret-file",
    metavar="PATH",
    type=click.Path(readable=False),
    help="Cluster: the file with the cluster secret.",
)
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(path_type=Path, readable=False),
    help="Cluster: a node's settings file, which names both.  [env OBJSTORE_CONFIG]",
)
def backup(
    dirs: tuple[Path, ...], to: Path, keep: int | None, config: Path | None, **given: str | None
) -> int:
    """See the help."""
    if dirs and (config or any(given.values())):
        raise click.UsageError(
            "Name either the directories of a standalone store or a node of a cluster. For a cluster, omit the directories."
        )
    line = _Line("saved")
    try:
        save = partial(_save_directories, dirs) if dirs else partial(_save_cluster, given, config)
        made = save(to, keep or 0, line)
    except StartupError as refusal:
        return print_startup_error(refusal, "objstore-node backup saved nothing:")
    finally:
        line.end()
    click.echo(
        f"{made.folder}: {made.manifest.shards:,} shards, {made.copied_bytes / 1e6:,.1f} MB copied"
    )
    _tell(_REPLICA_WARNING, made.replica_warnings, _REPLICA_STEP)
    return max(
        _tell("warnings", made.warnings),
        _tell(
            "objects that the store cannot read, and that are not in it",
            made.manifest.unreadable,
            _LOST_STEP if dirs else _CLUSTER_LOST_STEP,
        ),
    )


def _save_directories(dirs: Sequence[Path], to: Path, keep: int, line: _Line) -> Backup:
    from objstore.integrity.backup.create import create_backup  # noqa: PLC0415 - see the module docstring

    return create_backup(dirs, to, keep=keep, progress=line.show)


def _save_cluster(
    given: Mapping[str, str | None], config: Path | None, to: Path, keep: int, line: _Line
) -> Backup:
    from objstore.cli.cluster.backup_source import find_cluster  # noqa: PLC0415 - see the module docstring
    from objstore.config.settings import LogSettings  # noqa: PLC0415 - likewise
    from objstore.integrity.backup.cluster import create_cluster_backup  # noqa: PLC0415 - likewise
    from objstore.observability.logs import configure_logs  # noqa: PLC0415 - likewise

    source = find_cluster(given, os.environ, config)
    configure_logs(LogSettings(log_level="error"))  # peers log every connection
    return create_cluster_backup(
        source, to, keep=keep, progress=line.show, catalog_progress=line.show_catalog
    )


@click.command(help=_RESTORE_HELP, short_help="Make a store from a backup.")
@click.argument("folder", metavar="BACKUP", type=click.Path(path_type=Path, readable=False))
@click.option(
    "--to",
    "dirs",
    metavar="DIR",
    required=True,
    multiple=True,
    type=click.Path(path_type=Path, readable=False),
    help="An empty directory; once for each that the store had.",
)
@click.option(
    "--as-new",
    is_flag=True,
    help="Give the store a new id, to run it beside the one that was saved.",
)
def restore(folder: Path, dirs: tuple[Path, ...], *, as_new: bool) -> int:
    """See the help."""
    from objstore.integrity.backup.restore import restore_backup  # noqa: PLC0415 - see the module docstring

    line = _Line("restored")
    try:
        made = restore_backup(folder, dirs, as_new=as_new, progress=line.show)
    except StartupError as refusal:
        return print_startup_error(refusal, "objstore-node restore made no store:")
    finally:
        line.end()
    click.echo(
        f"restored {made.shards:,} shards; start it: objstore-node serve {' '.join(map(str, dirs))}"
    )
    if made.manifest.is_cluster:
        click.echo(_NEW_CLUSTER)
    _tell(_REPLICA_WARNING, made.replica_warnings, _REPLICA_STEP)
    return max(
        _tell("warnings", made.warnings),
        _tell("files of the backup that are damaged", made.damaged),
        _tell("objects that were not in the backup", made.manifest.unreadable),
        _tell("objects whose data is missing from the backup", made.unreadable, _MISSING_STEP),
    )


def _tell(what: str, names: Sequence[str], next_step: str = "") -> int:
    """List problems of one kind; return the exit code."""
    if not names:
        return 0
    click.echo(f"{what}: {len(names)}", err=True)
    for name in names:
        click.echo(f"  {printable(name)}", err=True)
    if next_step:
        click.echo(f"Next step: {next_step}", err=True)
    return 1
