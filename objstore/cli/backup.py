"""The command `objstore-node backup`. At load time it imports only what its help needs."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec

from objstore.backup.creating.verify_and_record import (
    after_command,
    after_trial,
    cause_of,
    is_complete,
    result_of,
)
from objstore.backup.filesystems import filesystem_of
from objstore.cli.backup_output import (
    ProgressLine,
    describe_contents,
    describe_keys,
    progress_option,
    report,
    report_replicas,
)
from objstore.cli.errors import print_startup_error
from objstore.cli.options import DIRECTORY, VOLUME, WatchedDirectory, expand_ranges, peer_options
from objstore.cli.output import json_result, show_progress, with_store
from objstore.config.text import printable
from objstore.integrity.remedies import REPAIR_STEP, SUPERSEDED_NOTE
from objstore.model.plural import counted
from objstore.model.reports.backup_result import BackupResult
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.backup.creating.folder import Backup
    from objstore.backup.creating.remote_cluster import RemoteCluster
    from objstore.backup.manifest import BackupManifest

__all__ = ["backup"]

_ALL_PERCENT: Final = 100

_CLEANUP_STEP: Final = (
    "the new backup is not affected. Remove these by hand, or fix the cause for the next run."
)
_KEPT: Final = (
    "Then back up again; --keep does not remove the last backup that can hold these objects."
)
_LOST_STEP: Final = f"{REPAIR_STEP} {_KEPT}"
_CLUSTER_LOST_STEP: Final = f"start the nodes that are down. If all are running, {_LOST_STEP}"
_SAME_FILESYSTEM: Final = (
    "Note: this backup is on the store's filesystem, so its shards can be hard links to the store's files. "
    "It protects against deletion, but not against damaged files or a failed drive."
)

_HELP: Final = """Back up a standalone store or a cluster, including all objects.

Standalone store: list all its directories, including any whose disk has failed, or pass its --config. Its server may be running.
Its catalog drives are included if they are where the server last used them. Otherwise pass them with --catalog-dir.

With --one-copy, the backup takes about the size of the objects, which suits off-site copies. Without it, the backup has the
shards and the catalog of every drive. On several drives that takes two to three times the space, and survives damage to
the backup's own files.

Cluster: omit the directories, and pass any running node and the cluster secret, or a node's --config. The backup is read over
the network from any machine, while clients keep writing. It holds all buckets at one moment, and one copy of the data.

Only large objects have shards. Small objects are saved with the catalog, so a backup with 0 shards can hold many.

Each backup is a self-contained folder below FOLDER, so you can remove any of them. Shards and catalog data that the previous
backup has are hard-linked and verified, not copied. The next run continues an interrupted backup. A backup contains the root
credentials, so protect it like the store itself.

Do not copy the directories of a running server with other tools: such a copy can lack objects. A backup on the store's
filesystem protects only against accidental deletion.

The store records the result. With the setting backup_interval_s, `status` reports an overdue one.

Exit code: 0 success; 1 the backup is incomplete, as described in the output; 2 no backup was created.

\b
Examples:
  objstore-node backup ./data --to /mnt/backup
  objstore-node backup /mnt/a /mnt/b --to /mnt/backup --one-copy --keep 14
  objstore-node backup ./data --to /mnt/backup --exclude-bucket cache
  objstore-node backup --to /mnt/backup --config /etc/objstore/objstore.toml
  objstore-node backup --to /mnt/backup --peer-address 10.0.0.1:9002 \\
      --cluster-secret-file cluster.key
"""


@click.command(help=_HELP, short_help="Back up a standalone store or a cluster.")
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
    "fails, the exit code is 1 and the store records the backup as incomplete.",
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
    help="Salvage a standalone store that has permanently lost most replicas of its catalog, and no longer starts. The backup "
    "may lack the latest writes, so the exit code is 1. Restore it to get a working store.",
)
@click.option(
    "--one-copy",
    "is_one_copy",
    is_flag=True,
    help="Save one copy of everything, instead of the shards and the catalog of every drive. A cluster's backup always does.",
)
@click.option(
    "--exclude-bucket",
    "excluded_buckets",
    metavar="NAME",
    multiple=True,
    help="Leave this bucket out (repeatable). It implies --one-copy.",
)
@progress_option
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
    is_one_copy: bool,
    excluded_buckets: tuple[str, ...],
    logs_progress: bool,
    config: Path | None,
    is_json: bool,
    **given: str | None,
) -> int:
    from objstore.backup.creating.folder import Request  # noqa: PLC0415 - keeps --help fast
    from objstore.backup.creating.stores import ClusterStore, StandaloneStore  # noqa: PLC0415
    from objstore.cli.directories import reach_store  # noqa: PLC0415

    if (dirs or catalog_dirs) and (config or any(given.values())):
        raise click.UsageError(
            "Pass either the directories of a standalone store or a cluster node. For a cluster, omit the directories."
        )
    _prepare_process()
    began_s = time.monotonic()
    line = ProgressLine("saved", is_logged=logs_progress)
    kept = 0 if trial_restore else keep or 0
    request = Request(to, kept, verify_percent, excluded_buckets, line.show, line.show_catalog)
    store: StandaloneStore | ClusterStore = ClusterStore(partial(_find_cluster, given, config))
    try:
        if not (dirs or catalog_dirs or any(given.values())):
            dirs = _standalone_directories(config)
        if dirs or catalog_dirs:
            reach = partial(reach_store, expand_ranges([*dirs, *catalog_dirs]))
            store = StandaloneStore(reach, is_one_copy=is_one_copy, is_salvage=without_majority)
        elif without_majority:
            raise click.UsageError(
                "--without-majority needs the directories of a standalone store. "
                "For a cluster, run `objstore-node cluster recover`."
            )
        made = store.save(request)
        if trial_restore:
            made = _restore_on_trial(made, trial_restore, keep or 0, logs_progress=logs_progress)
    except StartupError as error:
        show_progress()
        code = print_startup_error(error, "No backup was created:")
        failure = BackupResult(outcome="failed", folder=str(to.absolute()), problems=error.causes)
        _try_to_record(store.record, failure, began_s)
        return code
    finally:
        show_progress()
    if then and is_complete(made):
        made = after_command(made, then, is_json=is_json)
    with json_result(is_json=is_json) as result:
        result.update(_summary(made))
        _describe(made, store.filesystems, is_tried=bool(trial_restore))
        outcome = result_of(made, has_command=bool(then))
        is_recorded = _try_to_record(store.record, outcome, began_s)
        result["is_recorded"] = is_recorded and is_complete(made)
    return _report_faults(made, _CLUSTER_LOST_STEP if made.manifest.is_cluster else _LOST_STEP)


def _prepare_process() -> None:
    from objstore.config.settings import LogSettings  # noqa: PLC0415 - see the module docstring
    from objstore.observability.logs import configure_logs  # noqa: PLC0415
    from objstore.server.process.allocator import share_one_heap  # noqa: PLC0415

    share_one_heap()
    # Peers log their connections, and a trial restore its rings.
    configure_logs(LogSettings(log_level="error"))


def _find_cluster(given: Mapping[str, str | None], config: Path | None) -> RemoteCluster:
    from objstore.cli.cluster.discovery import find_cluster  # noqa: PLC0415 - 12 MB that a standalone store does not need

    return find_cluster(given, os.environ, config)


def _restore_on_trial(made: Backup, scratch: Path, keep: int, *, logs_progress: bool) -> Backup:
    """Run the trial restore of a new backup with a progress line, and return the backup with any problems as warnings."""
    line = ProgressLine("restored", is_logged=logs_progress)
    return after_trial(made, scratch, keep, progress=line.show, catalog_progress=line.show_catalog)


def _summary(made: Backup) -> dict[str, object]:
    return {
        "is_complete": is_complete(made),
        "folder": str(made.folder),
        "shards": made.manifest.shards,
        "copied_bytes": made.copied_bytes,
        "warnings": [
            *made.warnings,
            *made.replica_warnings,
            *made.cleanup_warnings,
            *made.cautions,
        ],
        "unreadable": made.manifest.unreadable,
        "is_one_copy": made.manifest.is_one_copy,
        "excluded_buckets": made.manifest.excluded_buckets,
        "notes": made.notes,
    }


def _describe(made: Backup, filesystems: Collection[object], *, is_tried: bool) -> None:
    manifest = made.manifest
    click.echo(
        f"{made.folder}: {counted(manifest.shards, 'shard')}, {made.copied_bytes / 1e6:,.1f} MB copied"
    )
    _describe_verification(manifest)
    if is_tried and is_complete(made):
        click.echo("The trial restore read the whole backup.")
    describe_contents(manifest)
    describe_keys([made.folder / drive.folder for drive in manifest.drives])
    for note in made.notes:
        click.echo(f"Note: {printable(note)}")
    if manifest.shards and filesystem_of(made.folder) in filesystems:
        click.echo(_SAME_FILESYSTEM)


def _describe_verification(manifest: BackupManifest) -> None:
    if manifest.verified_percent < _ALL_PERCENT:
        click.echo(
            f"Partly verified: the catalog, all new shards and a rotating {manifest.verified_percent}% of the others. "
            f"Linked from the previous backup without verification: {counted(manifest.unverified_shards, 'shard')}."
        )


def _report_faults(made: Backup, lost_step: str) -> int:
    """Print the warnings of a backup, and return the exit code."""
    report_replicas(made.replica_warnings)
    report("warnings that do not affect the backup", made.cautions)
    report(SUPERSEDED_NOTE, made.manifest.superseded)
    report("warning: failed cleanups", made.cleanup_warnings, _CLEANUP_STEP)
    return max(
        report("warnings", list(map(with_store, made.warnings)), made.absence_step),
        report(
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


def _try_to_record(
    record: Callable[[BackupResult], None], result: BackupResult, began_s: float
) -> bool:
    """A failure is only a note, because a read-only snapshot or a cluster without etcd gives a good backup."""
    try:
        record(msgspec.structs.replace(result, duration_s=time.monotonic() - began_s))
    except (OSError, StartupError) as error:
        if result.outcome == "complete":
            cause = cause_of(error)
            click.echo(
                f"Note: the store could not record this backup, and may report it as overdue: {cause}"
            )
        return False
    return True
