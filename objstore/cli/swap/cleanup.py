"""The command `objstore-node cleanup-minio`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import print_startup_error
from objstore.cli.options import PATH, expand_ranges, json_option
from objstore.cli.output import echo_response, format_size, suggest
from objstore.config.volumes import (
    REMOVING_NAME,
    STORE_NAME,
    has_minio_data,
    store_directories,
    volume_of,
)
from objstore.importer.minio.activity import activity_stamp, require_stopped
from objstore.model.plural import counted
from objstore.model.startup import StartupError

__all__ = ["cleanup_minio"]

_HELP: Final = """Remove MinIO's files from volumes that a server has imported with OBJSTORE_IMPORT_MINIO=true.

Name all volumes. The server can keep running. Nothing is removed unless every version was imported and verified, MinIO is stopped
and has not written since, and a full check of the store finds no problem. Files of other programs stay. Run the command again to
resume after an interruption.

\b
Examples:
  objstore-node cleanup-minio /data --dry-run
  objstore-node cleanup-minio /mnt/disk1 /mnt/disk2 /mnt/disk3 /mnt/disk4
"""
_BY_HAND: Final = (
    f"copy what you still need, then remove MinIO's directories yourself, but keep {STORE_NAME}"
)


@click.command(help=_HELP, short_help="Remove MinIO's files after an in-place import.")
@click.argument("volumes", metavar="DIR...", nargs=-1, required=True, type=PATH)
@click.option("--dry-run", is_flag=True, help="Run all checks and count the files. Remove nothing.")
@yes_option
@json_option
def cleanup_minio(volumes: tuple[Path, ...], *, dry_run: bool, is_json: bool) -> int:
    from objstore.cli.swap import old_files  # noqa: PLC0415 - `--help` does not need the storage layer

    directories = store_directories([*dict.fromkeys(expand_ranges(volumes))])
    volumes, files, size = tuple(map(volume_of, directories)), 0, 0
    try:
        before, whole = activity_stamp(volumes), [*filter(has_minio_data, volumes)]
        buckets = _require_imported(directories, whole)
        drives = [v for v in volumes if v in whole or (v / REMOVING_NAME).exists()]
        for entry in (one for drive in drives for one in old_files.minio_files(drive, buckets)):
            files, size = files + 1, size + entry.stat().st_size
        amount = f"{counted(files, 'file')} of MinIO ({format_size(size)})"
        if drives and not dry_run:
            confirm(f"This removes {amount}. You cannot go back to MinIO afterwards.")
            _require_idle(volumes, before)
            old_files.begin_removal(whole)
            for drive in drives:
                old_files.remove(drive, buckets)
    except StartupError as error:
        return print_startup_error(error, "Nothing was removed:")
    except OSError as error:
        raise click.ClickException(f"{error}. Run the command again to resume.") from error
    folders = [] if dry_run else [volume / name for volume in volumes for name in buckets]
    kept = [str(folder) for folder in folders if folder.exists()]
    lines = [f"{'Would remove' if dry_run else 'Removed'} {amount}."]
    lines += [f"Kept {folder}, which is a link or contains other files." for folder in kept]
    result = {"dry_run": dry_run, "files": files, "bytes": size, "kept": kept}
    echo_response(result, lines, is_json=is_json)
    return 0


def _require_idle(volumes: Sequence[Path], stamp: object) -> None:
    if activity_stamp(volumes) != stamp:
        raise StartupError("MinIO is using the volumes", next_step="stop MinIO")


def _require_imported(directories: Sequence[Path], drives: Sequence[Path]) -> Sequence[str]:
    """Return MinIO's buckets. Raises `StartupError` unless an intact store has received everything on these drives."""
    from objstore.cli.swap import old_files  # noqa: PLC0415 - `--help` needs none of these
    from objstore.cli.swap.record import inspect_store, report_file  # noqa: PLC0415 - see above
    from objstore.integrity.store_check import check_store  # noqa: PLC0415 - see above

    require_stopped(drives)
    record, _ = inspect_store(directories)
    if record is None or not record.finished_at:
        raise StartupError(
            "these volumes have no store whose import from MinIO has finished, or it has become a cluster",
            next_step="name the volumes of a standalone server that has started with OBJSTORE_IMPORT_MINIO=true",
        )
    if record.failed or record.unverified:
        gaps = f"{counted(record.failed, 'failure')} and {counted(record.unverified, 'unverified version')}"
        cause = f"the import had {gaps}; see {report_file(directories)}"
        raise StartupError(cause, next_step=_BY_HAND)
    for drive in drives:
        if sum(old_files.file_hashes(drive, record.buckets)) not in record.fingerprints:
            cause = f"MinIO has written to {drive} since the import, or its files were changed"
            raise StartupError(cause, next_step=_BY_HAND)
    if not check_store(directories).is_whole:
        raise StartupError(
            "the store is damaged, or not all of its volumes are named",
            next_step=f"for details, run: {suggest('check', *map(volume_of, directories))}",
        )
    return record.buckets
