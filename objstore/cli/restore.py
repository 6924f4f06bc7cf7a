"""The command `objstore-node restore`. At load time it imports only what its help needs."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.backup.filesystems import filesystem_of
from objstore.cli.admin.jobs import paused_note
from objstore.cli.backup_output import (
    ProgressLine,
    describe_contents,
    describe_keys,
    progress_option,
    report,
    report_replicas,
)
from objstore.cli.errors import print_startup_error
from objstore.cli.options import DIRECTORY, VOLUME, expand_ranges, json_option
from objstore.cli.output import json_result, show_progress, suggest, with_store
from objstore.config.volumes import concerns_minio, volume_of
from objstore.integrity.remedies import REPAIR_STEP, SUPERSEDED_NOTE
from objstore.model.plural import counted
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.backup.restoring.steps import Restored

__all__ = ["restore"]

_NEW_CLUSTER: Final = (
    "This is a standalone store with a new ID. To make it a cluster again, create a new cluster secret, and start it with the "
    "cluster options as the first node of `serve --join`. The other nodes start with empty directories."
)
_BESIDE_ORIGINAL: Final = (
    "If the original server runs on this machine, add free ports: "
    "`serve --address 127.0.0.1:9010 --console-address 127.0.0.1:9011`. "
    "Admin commands for this store then also need its URL, as in `job resume all --url http://127.0.0.1:9010`."
)
_REPLACES_ORIGINAL: Final = "Stop the original server first. To run both, restore with --as-new."
_SAME_SETTINGS: Final = "Use the original's command (serve or server), options and variables, because they affect who has access."
_NEW_ID: Final = (
    "The store has a new ID, so change the setting store_id if you use it. Its first backup is a full one, and "
    "`backup --keep` does not remove the backups of the original."
)
_WITHOUT_CONFIG: Final = (
    "It must not read the running store's settings file. "
    "If that file has a secret key or Vault for encrypted objects, add those settings as options."
)
_IMPORT_STEP: Final = (
    "2. Put its root keys into SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY, and those of the running store into "
    "DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY. Then run, with the running store's URL:"
)
_VERIFY_STEP: Final = (
    "3. Repeat that with --verify in place of --no-delete. If the bucket was deleted, compare the output of `setup export` "
    "for both stores, because quotas and some other settings are not copied."
)
_NEWER_STAYS: Final = (
    "Newer versions and delete markers in the running store stay current. To replace objects in a bucket without versioning, "
    "use `import --overwrite`."
)
_SCRATCH_ADDRESS: Final = "127.0.0.1:9010"
_RESTORED_STEP: Final = f"start the server and {REPAIR_STEP}"
_OTHER_BACKUP_STEP: Final = (
    "To get these objects from another backup, see --bucket in `objstore-node restore --help`."
)
_WARNINGS_STEP: Final = (
    "if the store lacks what you need, restore another backup into other directories."
)

_HELP: Final = """Restore a store, or some of its buckets, from a backup.

BACKUP is one of the dated folders that `backup` creates. Pass any number of new or empty directories, one for each drive. The
command verifies the catalog and all object data, writes the full redundancy, and says which losses the store survives.
Afterwards, start the server with these directories.

A backup of all drives that is restored to as many data directories keeps its layout and its ID. Any other restore creates a
standalone store with a new ID, which can then be the first node of a new cluster.

To bring a bucket back into a running store, restore it with --bucket into a temporary directory. The command then prints the
steps that copy it.

Exit code: 0 success; 1 the store was restored with the problems listed in the output; 2 nothing was restored.

\b
Examples:
  objstore-node restore /mnt/backup/2027-01-05T02-00-00Z --to ./data
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a --to /mnt/b
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /mnt/a \\
      --catalog-dir /mnt/ssd
  objstore-node restore /backup/2027-01-05T02-00-00Z --to /var/tmp/part \\
      --bucket photos --prefix 2026/
"""


@click.command(help=_HELP, short_help="Restore a store or a bucket from a backup.")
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
@click.option(
    "--bucket",
    "buckets",
    metavar="NAME",
    multiple=True,
    help="Restore only this bucket (repeatable), with the store's users and keys.",
)
@click.option(
    "--prefix",
    metavar="PREFIX",
    default="",
    help="With --bucket, restore only the keys that begin with PREFIX, with all their versions.",
)
@progress_option
@json_option
def restore(  # noqa: PLR0913 - one for each option
    folder: Path,
    dirs: tuple[Path, ...],
    catalog_dirs: tuple[Path, ...],
    *,
    as_new: bool,
    buckets: tuple[str, ...],
    prefix: str,
    logs_progress: bool,
    is_json: bool,
) -> int:
    from objstore.backup.restoring.restore import restore_backup  # noqa: PLC0415 - likewise
    from objstore.cli.directories import reach_directories  # noqa: PLC0415 - see the module docstring
    from objstore.config.settings import LogSettings  # noqa: PLC0415 - likewise
    from objstore.observability.logs import configure_logs  # noqa: PLC0415 - likewise

    if prefix and not buckets:
        raise click.UsageError("--prefix needs --bucket.")
    dirs = tuple(expand_ranges(dirs))
    catalog_dirs = tuple(expand_ranges(catalog_dirs))
    configure_logs(LogSettings(log_level="error"))  # The move of a catalog logs its rings.
    line = ProgressLine("restored", is_logged=logs_progress)
    try:
        with reach_directories(dirs) as dirs, reach_directories(catalog_dirs):
            made = restore_backup(
                folder,
                dirs,
                catalog_dirs=catalog_dirs,
                as_new=as_new,
                buckets=buckets,
                prefix=prefix,
                progress=line.show,
                catalog_progress=line.show_catalog,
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
        result["catalog_directories"] = list(map(str, catalog_dirs))
        result["excluded_buckets"] = made.manifest.excluded_buckets
        result["survives_drives"] = _survived_drives(made, [*dirs, *catalog_dirs])
        if not result["is_complete"]:
            click.echo("The restore is incomplete. Its problems are listed at the end.")
        if buckets:
            _describe_import(made, dirs, catalog_dirs, buckets)
        else:
            _describe_store(made, dirs, catalog_dirs, as_new=as_new)
        describe_keys(dirs)
    return _report_faults(made, is_part=bool(buckets))


def _describe_store(
    made: Restored, dirs: Sequence[Path], catalog_dirs: Sequence[Path], *, as_new: bool
) -> None:
    start = _start_command(dirs, catalog_dirs)
    click.echo(f"Restored {counted(made.shards, 'shard')}. Start the server with: {start}")
    click.echo(_survival_text(made, [*dirs, *catalog_dirs]))
    click.echo(_SAME_SETTINGS)
    click.echo(_BESIDE_ORIGINAL if as_new or made.is_new_layout else _REPLACES_ORIGINAL)
    if made.is_new_layout:
        click.echo(_NEW_CLUSTER if made.manifest.is_cluster else _NEW_ID)
    describe_contents(made.manifest)
    click.echo(paused_note(dirs))


def _describe_import(
    made: Restored, dirs: Sequence[Path], catalog_dirs: Sequence[Path], buckets: Sequence[str]
) -> None:
    start = _start_command(
        dirs, catalog_dirs, address=_SCRATCH_ADDRESS, console_address="127.0.0.1:9011"
    )
    count = counted(made.versions_count, "version")
    click.echo(f"Restored {count} into a temporary store. To copy them into the running store:")
    if os.environ.get("OBJSTORE_CONFIG"):
        # That file names the running store's catalog drives, cluster and setup file.
        start = f"env -u OBJSTORE_CONFIG {start}\n   {_WITHOUT_CONFIG}"
    click.echo(f"1. Start the temporary store: {start}")
    click.echo(_IMPORT_STEP)
    for name in dict.fromkeys(buckets):
        source = f"http://{_SCRATCH_ADDRESS}/{name}"
        # The journal of an earlier recovery would skip the versions that were deleted again.
        journal = dirs[0].absolute() / f"import-{name}.db"
        click.echo(f"   {suggest('import', source, no_delete=True, journal=journal, to='URL')}")
    click.echo(_VERIFY_STEP)
    click.echo(
        "4. Stop the temporary store. It holds only a copy of the backup, so you need not keep it."
    )
    click.echo(_NEWER_STAYS)


def _start_command(dirs: Sequence[Path], catalog_dirs: Sequence[Path], **options: str) -> str:
    catalog = list(map(str, catalog_dirs))
    if any(map(concerns_minio, dirs)):
        return suggest("server", *map(volume_of, dirs), catalog_dir=catalog, **options)
    return suggest("serve", *dirs, catalog_dir=catalog, **options)


def _survived_drives(made: Restored, dirs: Sequence[Path]) -> int:
    """Directories on one filesystem are lost together."""
    return made.survival.drives // _most_on_one_filesystem(dirs)


def _most_on_one_filesystem(dirs: Sequence[Path]) -> int:
    return max(Counter(map(filesystem_of, dirs)).values())


def _survival_text(made: Restored, dirs: Sequence[Path]) -> str:
    survival = made.survival
    sharing = _most_on_one_filesystem(dirs)
    if len(dirs) == 1:
        return "The store has one copy of everything, so it does not survive the loss of its drive."
    if not survival.drives:
        causes = ["the catalog has no replica to spare"] if not survival.catalog else []
        causes += ["some object data has no copy or shard to spare"] if not survival.data else []
        return with_store(
            f"The loss of one directory can lose the store or some objects, because {' and '.join(causes)}. "
            "After the start, `objstore-node status` says what it lacks."
        )
    text = f"The store survives the loss of any {survival.drives} of its {len(dirs)} directories."
    if survival.data > survival.drives:
        text += f" Its object data has shards or copies for the loss of {survival.data}."
    if sharing > survival.drives:
        some = "all" if sharing == len(dirs) else sharing
        text += (
            f" But {some} of them are on one filesystem, and it does not survive the loss of that."
        )
    return text


def _report_faults(made: Restored, *, is_part: bool) -> int:
    """Print the warnings of a restore, and return the exit code."""
    missing_step = _OTHER_BACKUP_STEP if is_part else f"{_RESTORED_STEP} {_OTHER_BACKUP_STEP}"
    if made.is_new_layout:  # The store has none of the damaged files, so it needs no repair.
        report("warning: damaged files in the backup that were not needed", made.replica_warnings)
    else:
        report_replicas(made.replica_warnings)
    report(SUPERSEDED_NOTE, made.superseded)
    return max(
        report("warnings", made.warnings, _WARNINGS_STEP if made.is_new_layout else ""),
        report(
            "damaged files in the backup", made.damaged, "" if made.unreadable else _RESTORED_STEP
        ),
        report("objects that were not in the backup", made.manifest.unreadable, missing_step),
        report("objects whose data is missing from the backup", made.unreadable, missing_step),
    )
