"""The steps after a backup is written: a trial restore, the operator's command, and the result that the store records.

The help of `backup` loads this module, so slow imports are deferred.
"""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from objstore.backup.progress import CatalogProgress, Progress
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.reports.backup_result import BackupResult
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.backup.creating.folder import Backup

__all__ = ["after_command", "after_trial", "cause_of", "is_complete", "result_of"]

_STANDARD_ERROR: Final = 2


def is_complete(backup: Backup) -> bool:
    """Return whether a backup has every object, and no warning that concerns its content."""
    return not (backup.warnings or backup.manifest.unreadable)


def after_trial(
    backup: Backup,
    scratch: Path,
    keep: int,
    *,
    progress: Progress,
    catalog_progress: CatalogProgress,
) -> Backup:
    """Restore a new backup into a temporary folder in `scratch`, and return the backup with any problems as warnings.

    If it is complete and the restore finds no problem, all but the newest `keep` backups are removed. 0 keeps all.
    """
    from objstore.backup.creating.folder import clean_up  # noqa: PLC0415 - see the module docstring

    try:
        problems = _restore_problems(backup, scratch, progress, catalog_progress)
    except (StartupError, OSError) as error:
        problems = [f"{cause_of(error)} in {scratch}"]
    if is_complete(backup) and not problems:
        return clean_up(backup, keep)
    trial_warnings = [f"trial restore: {problem}" for problem in problems]
    return backup._replace(warnings=(*backup.warnings, *trial_warnings))


def _restore_problems(
    backup: Backup, scratch: Path, progress: Progress, catalog_progress: CatalogProgress
) -> list[str]:
    """Restore a backup as a new store, delete that again, and return what the restore has reported."""
    from objstore.backup.restoring.restore import restore_backup  # noqa: PLC0415 - see the module docstring

    with tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True) as folder:
        drive_ids = {Path(folder, drive.folder): drive.drive_id for drive in backup.manifest.drives}
        catalog_dirs = [path for path, drive_id in drive_ids.items() if is_catalog_drive(drive_id)]
        data_dirs = [path for path in drive_ids if path not in catalog_dirs]
        restored = restore_backup(
            backup.folder,
            data_dirs,
            catalog_dirs=catalog_dirs,
            as_new=True,
            progress=progress,
            catalog_progress=catalog_progress,
        )
    return [*restored.warnings, *restored.damaged, *restored.unreadable]


def after_command(backup: Backup, command: str, *, is_json: bool) -> Backup:
    """Run the operator's shell command in the backup's folder. Return the backup, with a warning if the command has failed.

    With `is_json`, the command's output goes to standard error, so that standard output has only the JSON result.
    """
    output = _STANDARD_ERROR if is_json else None
    code = subprocess.call(command, shell=True, cwd=backup.folder, stdout=output)  # noqa: S602 - the operator's command
    if code == 0:
        return backup
    warning = f"the command of --then exited with {code}. The local backup is intact, but does not count as complete"
    return backup._replace(warnings=(warning,))


def result_of(backup: Backup, *, has_command: bool) -> BackupResult:
    """Return the summary of a backup that the store records. `has_command` says whether the operator gave a command to run."""
    manifest = backup.manifest
    unreadable = [f"{name} is unreadable" for name in manifest.unreadable]
    return BackupResult(
        outcome="complete" if is_complete(backup) else "incomplete",
        folder=str(backup.folder.absolute()),
        is_one_copy=manifest.is_one_copy,
        buckets=backup.buckets_count,
        excluded_buckets=manifest.excluded_buckets,
        shards=manifest.shards,
        copied_bytes=backup.copied_bytes,
        verified_percent=manifest.verified_percent,
        ran_command=has_command and is_complete(backup),
        problems=(*backup.warnings, *unreadable),
    )


def cause_of(error: StartupError | OSError) -> str:
    """Return an error's causes as one line, without its next step."""
    return "; ".join(error.causes) if isinstance(error, StartupError) else str(error)
