"""The commands `objstore-node backup` and `objstore-node restore`. At load time it imports only what their help needs."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from objstore.cli.errors import print_startup_error
from objstore.config.text import printable
from objstore.model.startup import StartupError

__all__ = ["backup", "restore"]

_LINE_S: Final = 0.2

_REPLICA_WARNING: Final = "warning: damaged files for which the backup has an intact replica"
_REPLICA_STEP: Final = "run `objstore-node check` on the store, and replace the directory with the damaged file like a dead disk."
_LOST_STEP: Final = (
    "run `objstore-node check` on the store. Upload lost objects again or copy them from an earlier backup; "
    "--keep does not remove the last one that can hold them."
)
_MISSING_STEP: Final = (
    "start the server, then run `objstore-node check` on its directories: it lists those of these objects that answer with "
    "an error. Upload them again, copy them from another backup restored with --as-new, or delete them; upload the parts of "
    "an open upload again. Backups of earlier versions can lack the data of writes that were in flight while they were taken."
)

_BACKUP_HELP: Final = """Save a store, whether its server runs or not.

Name all directories of a standalone store, including any whose disk has failed. Each backup is a self-contained folder below
FOLDER, so you can remove any of them. Shards that the previous backup has are linked, not copied. A backup also holds the root
keys: keep it as safe as the store.

A copy that is made by other means while the server runs lacks objects. On the same disk a backup helps against deletes only.

Exit code: 0; 1 when the backup is incomplete, and the output says how; 2 when no backup was made.

\b
Examples:
  objstore-node backup ./data --to /mnt/backup
  objstore-node backup /mnt/a /mnt/b /mnt/c --to /mnt/backup --keep 14
"""
_RESTORE_HELP: Final = """Make a store from a backup.

Needs as many empty directories as the store had. The catalog and all object data are verified. Then start the server with them.

Exit code: 0; 1 when the store was restored with problems, which are named; 2 when no store was made.

\b
Examples:
  objstore-node restore /backup/2027-01-05T02-00-00Z --to ./data
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a --to /mnt/b
"""


class _Line:
    """One line of a terminal that says how far it is; elsewhere nothing."""

    def __init__(self, verb: str) -> None:
        self._verb = verb
        self._next_s = 0.0
        self._is_shown = sys.stderr.isatty()

    def show(self, done: int, total: int, copied_bytes: int = 0) -> None:
        """Redraw the progress line, unless it was drawn very recently."""
        now = time.monotonic()
        if self._is_shown and now >= self._next_s:
            self._next_s = now + _LINE_S
            share = f"{done / total:.0%}" if total else ""
            size = f", {copied_bytes / 1e6:,.0f} MB copied" if copied_bytes else ""
            click.echo(
                f"\r\x1b[2K{self._verb} {done:,} of {total:,} shards {share}{size}",
                nl=False,
                err=True,
            )

    def end(self) -> None:
        """Erase the progress line."""
        if self._is_shown:
            click.echo("\r\x1b[2K", nl=False, err=True)


@click.command(help=_BACKUP_HELP, short_help="Save a store, whether its server runs or not.")
@click.argument(
    "dirs",
    metavar="DIR...",
    nargs=-1,
    required=True,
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
def backup(dirs: tuple[Path, ...], to: Path, keep: int | None) -> int:
    """See the help."""
    from objstore.integrity.backup.create import create_backup  # noqa: PLC0415 - see the module docstring

    line = _Line("saved")
    try:
        made = create_backup(dirs, to, keep=keep or 0, progress=line.show)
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
            _LOST_STEP,
        ),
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
