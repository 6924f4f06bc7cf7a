"""The commands `objstore-node backup` and `objstore-node restore`. At load time it imports only what their help needs."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.admin.jobs import paused_note
from objstore.cli.errors import print_startup_error
from objstore.cli.options import DIRECTORY, VOLUME, WatchedDirectory, json_option, peer_options
from objstore.cli.output import json_result, show_progress, suggest, with_store
from objstore.config.text import printable
from objstore.config.volumes import concerns_minio, volume_of
from objstore.integrity.remedies import REPAIR_STEP, SUPERSEDED_NOTE
from objstore.machine.filesystems import zfs_pool
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.plural import counted
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.integrity.backup.folder import Backup
    from objstore.integrity.backup.manifest import BackupManifest

__all__ = ["backup", "restore"]

_LINE_S: Final = 0.2
_ALL_PERCENT: Final = 100

_REPLICA_WARNING: Final = (
    "warning: damaged files for which the backup has enough intact replicas or shards"
)
_REPLICA_STEP: Final = (
    "run `objstore-node scrub start --wait` on the running store, which repairs catalogs and shards. A restart repairs a "
    "control.sqlite. If the damage recurs, replace the drive."
)
_CLEANUP_STEP: Final = (
    "the new backup is not affected. Remove these by hand, or fix the cause for the next run."
)
_KEPT: Final = (
    "Then back up again; --keep does not remove the last backup that can hold these objects."
)
_LOST_STEP: Final = f"{REPAIR_STEP} {_KEPT}"
_CLUSTER_LOST_STEP: Final = f"start the nodes that are down. If all are running, {_LOST_STEP}"
_NEW_CLUSTER: Final = (
    "This is a standalone store with a new ID. To make it a cluster again, create a new cluster secret, and start it with the "
    "cluster options as the first node of `serve --join`. The other nodes start with empty directories."
)
_BESIDE_ORIGINAL: Final = (
    "If the original server runs on this machine, add free ports: "
    "`serve --address 127.0.0.1:9010 --console-address 127.0.0.1:9011`. "
    "Admin commands for this store then also need its URL, as in `job resume all --url http://127.0.0.1:9010`."
)
_SAME_FILESYSTEM: Final = (
    "Note: this backup is on the store's filesystem, so its shards can be hard links to the store's files. "
    "It protects against deletion, but not against damaged files or a failed drive."
)
_REPLACES_ORIGINAL: Final = "Stop the original server first. To run both, restore with --as-new."
_SAME_SETTINGS: Final = "Use the original's command (serve or server), options and variables, because they affect who has access."
_ONE_COPY: Final = (
    "The data has one copy, so the loss of any directory loses objects. The server adds redundancy in the background; "
    "`objstore-node status` shows the progress."
)
_SEVERAL_MOMENTS: Final = (
    "Note: this backup holds the partitions of a bucket at different moments, so it can have a write and lack an earlier one. "
    "To save one moment, the backup command and all nodes need a release after 0.2.0."
)
_RESTORED_STEP: Final = f"start the server and {REPAIR_STEP}"
_MISSING_STEP: Final = (
    f"{_RESTORED_STEP} To copy objects from another backup, restore it with --as-new. Backups made by earlier versions can "
    "lack the data of writes that were in flight."
)

_BACKUP_HELP: Final = """Back up a standalone store or a cluster, including all objects.

Standalone store: list all its directories, including any whose disk has failed, or pass its --config. Its server may be running.
Its catalog drives are included if they are where the server last used them. Otherwise pass them with --catalog-dir.

Cluster: omit the directories, and pass any running node and the cluster secret, or a node's --config. The backup is read over
the network from any machine, while clients keep writing. It holds all buckets at one moment, and one copy of the data.

Only large objects have shards. Small objects are saved with the catalog, so a backup with 0 shards can hold many.

Each backup is a self-contained folder below FOLDER, so you can remove any of them. Shards and catalog data that the previous
backup has are hard-linked and verified, not copied. A backup contains the root credentials, so protect it like the store itself.

Do not copy the directories of a running server with other tools: such a copy can lack objects. A backup on the store's
filesystem hard-links the store's shards, and protects only against accidental deletion.

The store records the time of a complete backup. With the setting backup_interval_s, `status` reports an overdue one.

Exit code: 0 success; 1 the backup is incomplete, as described in the output; 2 no backup was created.

\b
Examples:
  objstore-node backup ./data --to /mnt/backup
  objstore-node backup /mnt/a /mnt/b /mnt/c --to /mnt/backup --keep 14
  objstore-node backup --to /mnt/backup --config /etc/objstore/objstore.toml
  objstore-node backup --to /mnt/backup --peer-address 10.0.0.1:9002 \\
      --cluster-secret-file cluster.key
"""
_RESTORE_HELP: Final = """Restore a store from a backup.

BACKUP is one of the dated folders that `backup` creates. Pass as many new or empty directories as the store had data
directories, and any number of catalog directories. The command verifies the catalog and all object data. Afterwards, start the
server with these directories.

The backup of a cluster is spread over as many directories as you pass, one for each drive. It becomes a standalone store with a
new ID, which can then be the first node of a new cluster.

Exit code: 0 success; 1 the store was restored with the problems listed in the output; 2 nothing was restored.

\b
Examples:
  objstore-node restore /mnt/backup/2027-01-05T02-00-00Z --to ./data
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a --to /mnt/b
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a \\
      --catalog-dir /mnt/ssd
"""


class _Line:
    """A progress line, shown only on a terminal."""

    def __init__(self, verb: str) -> None:
        self._verb = verb
        self._next_s = 0.0

    def show(self, done: int, total: int, copied_bytes: int = 0) -> None:
        share = f"{done / total:.0%}" if total else ""
        size = f", {copied_bytes / 1e6:,.0f} MB copied" if copied_bytes else ""
        self._draw(f"{self._verb} {done:,} of {total:,} shards {share}{size}")

    def show_catalog(self, done: int, total: int, read_bytes: int) -> None:
        """Show how many partitions of a cluster's catalog are done."""
        self._draw(f"read {done} of {total} catalog partitions, {read_bytes / 1e6:,.0f} MB")

    def show_move(self, left: int) -> None:
        self._draw(f"moving the catalog: {counted(left, 'partition')} left")

    def _draw(self, text: str) -> None:
        now = time.monotonic()
        if now >= self._next_s:
            self._next_s = now + _LINE_S
            show_progress(text)


@click.command(help=_BACKUP_HELP, short_help="Back up a standalone store or a cluster.")
@click.argument(
    "dirs",
    metavar="[DIR]...",
    nargs=-1,
    type=VOLUME,
)
@click.option(
    "--to",
    metavar="FOLDER",
    required=True,
    type=DIRECTORY,
    help="Directory in which to create the backup, preferably on another disk.",
)
@click.option(
    "--catalog-dir",
    "catalog_dirs",
    metavar="DIR",
    multiple=True,
    type=VOLUME,
    help="A catalog directory of the standalone store (repeatable).",
)
@click.option(
    "--keep",
    metavar="COUNT",
    type=click.IntRange(min=1),
    help="After the backup, keep only the newest COUNT backups. The newest complete backup is never deleted, nor is one that you "
    "have renamed.  [default: keep all]",
)
@click.option(
    "--trial-restore",
    metavar="DIR",
    type=WatchedDirectory(exists=True, file_okay=False, path_type=Path),
    help="Restore the new backup into a temporary folder in DIR, and delete that again. If this finds a problem, the exit code "
    "is 1 and --keep removes nothing.",
)
@click.option(
    "--then",
    metavar="COMMAND",
    help="If the backup is complete, run this shell command in its folder, for example to copy it off-site. If the command "
    "fails, the exit code is 1 and the store does not record the backup.",
)
@click.option(
    "--verify-percent",
    metavar="PERCENT",
    type=click.IntRange(1, 100),
    default=_ALL_PERCENT,
    show_default=True,
    help="Read only this share of the shards that the previous backup has. The share rotates, so with 10, ten backups in a row "
    "verify all of them. New shards and the catalog are always verified.",
)
@click.option(
    "--without-majority",
    is_flag=True,
    help="Salvage a standalone store that has lost most replicas of its catalog for good, and no longer starts. The backup may "
    "lack the latest writes, so the exit code is 1. Restore it to get a working store.",
)
@peer_options
def backup(  # noqa: PLR0913 - one for each option
    *,
    dirs: tuple[Path, ...],
    catalog_dirs: tuple[Path, ...],
    to: Path,
    keep: int | None,
    trial_restore: Path | None,
    then: str | None,
    verify_percent: int,
    without_majority: bool,
    config: Path | None,
    is_json: bool,
    **given: str | None,
) -> int:
    from objstore.cli.directories import reach_store  # noqa: PLC0415 - see the module docstring

    if (dirs or catalog_dirs) and (config or any(given.values())):
        raise click.UsageError(
            "Pass either the directories of a standalone store or a cluster node. For a cluster, omit the directories."
        )
    line = _Line("saved")
    try:
        if not (dirs or catalog_dirs or any(given.values())):
            dirs = _standalone_directories(config)
        if without_majority and not (dirs or catalog_dirs):
            raise click.UsageError(
                "--without-majority needs the directories of a standalone store. "
                "For a cluster, run `objstore-node cluster recover`."
            )
        with reach_store([*dirs, *catalog_dirs]) as (data, catalog):
            dirs = (*data, *catalog)
            filesystems = _filesystems(dirs)  # now, because a drive may hang after the copy
            save = (
                partial(_save_directories, dirs, needs_majority=not without_majority)
                if dirs
                else partial(_save_cluster, given, config)
            )
            made, record = save(to, 0 if trial_restore else keep or 0, verify_percent, line)
        if trial_restore:
            made = _after_trial(made, trial_restore, keep or 0)
    except StartupError as error:
        return print_startup_error(error, "No backup was created:")
    finally:
        show_progress()
    if then and not (made.warnings or made.manifest.unreadable):
        made = _after_command(made, then, is_json=is_json)
    with json_result(is_json=is_json) as result:
        result["is_complete"] = not (made.warnings or made.manifest.unreadable)
        result.update(
            folder=str(made.folder), shards=made.manifest.shards, copied_bytes=made.copied_bytes
        )
        result.update(
            warnings=[*made.warnings, *made.replica_warnings, *made.cleanup_warnings],
            unreadable=made.manifest.unreadable,
        )
        click.echo(
            f"{made.folder}: {counted(made.manifest.shards, 'shard')}, {made.copied_bytes / 1e6:,.1f} MB copied"
        )
        _describe_verification(made.manifest)
        if trial_restore and result["is_complete"]:
            click.echo("The trial restore read the whole backup.")
        _describe_contents(made.manifest)
        _describe_keys([made.folder / drive.folder for drive in made.manifest.drives])
        if made.manifest.shards and filesystems & _filesystems([made.folder]):
            click.echo(_SAME_FILESYSTEM)
        result["is_recorded"] = result["is_complete"] and _try_to_record(record)
    return _report_faults(made, _LOST_STEP if dirs else _CLUSTER_LOST_STEP)


def _report_faults(made: Backup, lost_step: str) -> int:
    """Print the warnings of a backup, and return the exit code."""
    _report(_REPLICA_WARNING, made.replica_warnings, _REPLICA_STEP)
    _report(SUPERSEDED_NOTE, made.manifest.superseded)
    _report("warning: failed cleanups", made.cleanup_warnings, _CLEANUP_STEP)
    return max(
        _report("warnings", list(map(with_store, made.warnings)), made.absence_step),
        _report(
            "unreadable objects that were left out of the backup",
            made.manifest.unreadable,
            lost_step,
        ),
    )


def _standalone_directories(config: Path | None) -> tuple[Path, ...]:
    """Return the directories in the settings, unless those describe a cluster node."""
    from objstore.config.sources import load_settings  # noqa: PLC0415 - see the module docstring

    wanted = ("dirs", "catalog_dirs", "peer_address")
    settings = load_settings(flags={}, environ=os.environ, config_file=config, only=wanted)
    return () if settings.cluster.peer_address else settings.storage.all_dirs


def _after_command(made: Backup, command: str, *, is_json: bool) -> Backup:
    output = 2 if is_json else None
    if code := subprocess.call(command, shell=True, cwd=made.folder, stdout=output):  # noqa: S602 - the operator's command
        warning = f"the command of --then exited with {code}. The local backup is intact, but is not recorded"
        return made._replace(warnings=(warning,))
    return made


def _try_to_record(record: Callable[[], None]) -> bool:
    """A failure is only a note, because a read-only snapshot or a cluster without etcd gives a good backup."""
    try:
        record()
    except (OSError, StartupError) as error:
        cause = "; ".join(error.causes) if isinstance(error, StartupError) else error
        click.echo(
            f"Note: the store could not record this backup, and may report it as overdue: {cause}"
        )
        return False
    return True


def _after_trial(made: Backup, scratch: Path, keep: int) -> Backup:
    """Restore a new backup, and apply `keep` only if that finds no problem."""
    from objstore.integrity.backup.folder import clean_up  # noqa: PLC0415 - see the module docstring
    from objstore.integrity.backup.restore import restore_backup  # noqa: PLC0415 - likewise

    try:
        with tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True) as folder:
            paths = {Path(folder, one.folder): one.drive_id for one in made.manifest.drives}
            found = restore_backup(
                made.folder,
                [path for path, drive in paths.items() if not is_catalog_drive(drive)],
                catalog_dirs=[path for path, drive in paths.items() if is_catalog_drive(drive)],
                as_new=True,
                progress=_Line("restored").show,
            )
        problems = [*found.warnings, *found.damaged, *found.unreadable]
    except (StartupError, OSError) as error:
        problems = [str(error)]
    if problems or made.warnings or made.manifest.unreadable:
        return made._replace(
            warnings=(*made.warnings, *(f"trial restore: {one}" for one in problems))
        )
    return clean_up(made, keep)


def _save_directories(
    dirs: Sequence[Path],
    to: Path,
    keep: int,
    verify_percent: int,
    line: _Line,
    *,
    needs_majority: bool,
) -> tuple[Backup, Callable[[], None]]:
    """Return the backup, and a function that records it in the store."""
    from objstore.clock import SystemClock  # noqa: PLC0415 - see the module docstring
    from objstore.drives.last_backup import write_last_backup  # noqa: PLC0415 - likewise
    from objstore.integrity.backup.create import create_backup  # noqa: PLC0415 - see the module docstring

    made = create_backup(
        dirs,
        to,
        keep=keep,
        verify_percent=verify_percent,
        needs_majority=needs_majority,
        progress=line.show,
    )
    return made, lambda: write_last_backup(dirs, SystemClock().now())


def _save_cluster(
    given: Mapping[str, str | None],
    config: Path | None,
    to: Path,
    keep: int,
    verify_percent: int,
    line: _Line,
) -> tuple[Backup, Callable[[], None]]:
    import asyncio  # noqa: PLC0415 - see the module docstring

    from objstore.cli.cluster.backup_source import find_cluster  # noqa: PLC0415 - see the module docstring
    from objstore.config.settings import LogSettings  # noqa: PLC0415 - likewise
    from objstore.integrity.backup.cluster import create_cluster_backup  # noqa: PLC0415 - likewise
    from objstore.observability.logs import configure_logs  # noqa: PLC0415 - likewise

    source = find_cluster(given, os.environ, config)
    configure_logs(LogSettings(log_level="error"))  # peers log every connection
    made = create_cluster_backup(
        source,
        to,
        keep=keep,
        verify_percent=verify_percent,
        progress=line.show,
        catalog_progress=line.show_catalog,
    )
    return made, lambda: asyncio.run(source.record_backup())


@click.command(help=_RESTORE_HELP, short_help="Restore a store from a backup.")
@click.argument("folder", metavar="BACKUP", type=DIRECTORY)
@click.option(
    "--to",
    "dirs",
    metavar="DIR",
    required=True,
    multiple=True,
    type=VOLUME,
    help="Target data directory (repeatable).",
)
@click.option(
    "--catalog-dir",
    "catalog_dirs",
    metavar="DIR",
    multiple=True,
    type=VOLUME,
    help="Target catalog directory (repeatable). Without one, the catalog is restored to the data directories.",
)
@click.option(
    "--as-new",
    is_flag=True,
    help="Give the restored store a new ID, so that it can run alongside the original.",
)
@json_option
def restore(
    folder: Path,
    dirs: tuple[Path, ...],
    catalog_dirs: tuple[Path, ...],
    *,
    as_new: bool,
    is_json: bool,
) -> int:
    from objstore.cli.directories import reach_directories  # noqa: PLC0415 - see the module docstring
    from objstore.config.settings import LogSettings  # noqa: PLC0415 - likewise
    from objstore.integrity.backup.restore import restore_backup  # noqa: PLC0415 - likewise
    from objstore.observability.logs import configure_logs  # noqa: PLC0415 - likewise

    configure_logs(LogSettings(log_level="error"))  # The move of a catalog logs its rings.
    line = _Line("restored")
    try:
        with reach_directories(dirs) as dirs, reach_directories(catalog_dirs):  # noqa: PLR1704 - the volumes must not be used
            made = restore_backup(
                folder,
                dirs,
                catalog_dirs=catalog_dirs,
                as_new=as_new,
                progress=line.show,
                move_progress=line.show_move,
            )
    except StartupError as error:
        return print_startup_error(error, "The restore failed:")
    finally:
        show_progress()
    with json_result(is_json=is_json) as result:
        unreadable = [*made.manifest.unreadable, *made.unreadable]
        result["is_complete"] = not (made.warnings or made.damaged or unreadable)
        result.update(directories=list(map(str, dirs)), shards=made.shards, damaged=made.damaged)
        result.update(warnings=[*made.warnings, *made.replica_warnings], unreadable=unreadable)
        result["catalog_directories"] = catalog = list(map(str, catalog_dirs))
        is_imported = any(map(concerns_minio, dirs))
        start = (
            suggest("server", *map(volume_of, dirs), catalog_dir=catalog)
            if is_imported
            else suggest("serve", *dirs, catalog_dir=catalog)
        )
        click.echo(f"Restored {counted(made.shards, 'shard')}. Start the server with: {start}")
        click.echo(_SAME_SETTINGS)
        click.echo(_BESIDE_ORIGINAL if as_new or made.manifest.is_cluster else _REPLACES_ORIGINAL)
        if made.manifest.is_cluster:
            click.echo(_NEW_CLUSTER)
            if len(dirs) > 1:
                click.echo(with_store(_ONE_COPY))
        _describe_contents(made.manifest)
        click.echo(paused_note(dirs))
        _describe_keys(dirs)
    _report(_REPLICA_WARNING, made.replica_warnings, _REPLICA_STEP)
    _report(SUPERSEDED_NOTE, made.superseded)
    return max(
        _report("warnings", made.warnings),
        _report("damaged files in the backup", made.damaged, _RESTORED_STEP),
        _report("objects that were not in the backup", made.manifest.unreadable, _MISSING_STEP),
        _report("objects whose data is missing from the backup", made.unreadable, _MISSING_STEP),
    )


def _describe_verification(manifest: BackupManifest) -> None:
    if manifest.verified_percent < _ALL_PERCENT:
        click.echo(
            f"Partly verified: the catalog, all new shards and a rotating {manifest.verified_percent}% of the others. "
            f"Linked from the previous backup without verification: {counted(manifest.unverified_shards, 'shard')}."
        )


def _filesystems(dirs: Sequence[Path]) -> set[int | str]:
    found = set[int | str]()
    for directory in dirs:
        with suppress(OSError):  # A failed drive may be listed.
            found.add(zfs_pool(directory) or directory.stat().st_dev)
    return found


def _describe_contents(manifest: BackupManifest) -> None:
    if not manifest.shards:
        click.echo("Small objects have no shards. They are in the catalog, which is included.")
    if manifest.is_cluster and not manifest.is_one_moment:
        click.echo(_SEVERAL_MOMENTS)


def _describe_keys(dirs: Sequence[Path]) -> None:
    from objstore.integrity.backup.master_keys import master_key_notes  # noqa: PLC0415 - see the module docstring

    for note in master_key_notes(dirs):
        click.echo(note)


def _report(what: str, names: Sequence[str], next_step: str = "") -> int:
    """List problems of one kind; return the exit code."""
    if not names:
        return 0
    click.echo(f"{what}: {len(names)}", err=True)
    for name in names:
        click.echo(f"  {printable(name)}", err=True)
    if next_step:
        click.echo(f"Next step: {with_store(next_step)}", err=True)
    return 1
