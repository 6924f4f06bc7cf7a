"""The steps after a backup is written: a trial restore, the operator's command, and the result that the store records.

The help of `backup` loads this module, so slow imports are deferred.
"""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from objstore.backup.progress import CatalogProgress, Progress
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.reports.backup_result import BackupResult
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.backup.creating.folder import Backup

__all__ = ["after_command", "after_trial", "cause_of", "is_complete", "result_of"]


def is_complete(made: Backup) -> bool:
    return not (made.warnings or made.manifest.unreadable)


def after_command(made: Backup, command: str, *, is_json: bool) -> Backup:
    output = 2 if is_json else None
    if code := subprocess.call(command, shell=True, cwd=made.folder, stdout=output):  # noqa: S602 - the operator's command
        warning = f"the command of --then exited with {code}. The local backup is intact, but does not count as complete"
        return made._replace(warnings=(warning,))
    return made


def result_of(made: Backup, *, has_command: bool) -> BackupResult:
    manifest = made.manifest
    return BackupResult(
        outcome="complete" if is_complete(made) else "incomplete",
        folder=str(made.folder.absolute()),
        is_one_copy=manifest.is_one_copy,
        buckets=made.buckets_count,
        excluded_buckets=manifest.excluded_buckets,
        shards=manifest.shards,
        copied_bytes=made.copied_bytes,
        verified_percent=manifest.verified_percent,
        ran_command=has_command and is_complete(made),
        problems=(*made.warnings, *(f"{name} is unreadable" for name in manifest.unreadable)),
    )


def cause_of(error: StartupError | OSError) -> str:
    return "; ".join(error.causes) if isinstance(error, StartupError) else str(error)


def after_trial(
    made: Backup, scratch: Path, keep: int, *, progress: Progress, catalog_progress: CatalogProgress
) -> Backup:
    """Restore a new backup, and apply `keep` only if that finds no problem."""
    from objstore.backup.creating.folder import clean_up  # noqa: PLC0415 - see the module docstring
    from objstore.backup.restoring.restore import restore_backup  # noqa: PLC0415 - likewise

    try:
        with tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True) as folder:
            paths = {Path(folder, one.folder): one.drive_id for one in made.manifest.drives}
            found = restore_backup(
                made.folder,
                [path for path, drive in paths.items() if not is_catalog_drive(drive)],
                catalog_dirs=[path for path, drive in paths.items() if is_catalog_drive(drive)],
                as_new=True,
                progress=progress,
                catalog_progress=catalog_progress,
            )
        problems = [*found.warnings, *found.damaged, *found.unreadable]
    except (StartupError, OSError) as error:
        problems = [f"{cause_of(error)} in {scratch}"]
    if problems or made.warnings or made.manifest.unreadable:
        return made._replace(
            warnings=(*made.warnings, *(f"trial restore: {one}" for one in problems))
        )
    return clean_up(made, keep)
