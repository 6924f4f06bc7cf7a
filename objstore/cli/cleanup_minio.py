"""The command `objstore-node cleanup-minio`."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Final

import click

from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.directories import reach_directories
from objstore.cli.errors import print_startup_error
from objstore.cli.options import VOLUME, expand_ranges, json_option
from objstore.cli.output import echo_response, format_size
from objstore.model.plural import counted
from objstore.model.startup import StartupError

__all__ = ["cleanup_minio"]

_HELP: Final = """Remove MinIO's files from volumes that a server has imported with OBJSTORE_IMPORT_MINIO=true.

Name all volumes. The server can keep running. Nothing is removed unless every version was imported and verified, MinIO is stopped
and has not written since, and a full check of the store finds no problem. Files of other programs stay, and so does a file that
arrives or changes after these checks. Run the command again to resume after an interruption.

\b
Examples:
  objstore-node cleanup-minio /data --dry-run
  objstore-node cleanup-minio /mnt/disk1 /mnt/disk2 /mnt/disk3 /mnt/disk4
"""


@click.command(help=_HELP, short_help="Remove MinIO's files after an in-place import.")
@click.argument("volumes", metavar="DIR...", nargs=-1, required=True, type=VOLUME)
@click.option("--dry-run", is_flag=True, help="Run all checks and count the files. Remove nothing.")
@yes_option
@json_option
def cleanup_minio(volumes: tuple[Path, ...], *, dry_run: bool, is_json: bool) -> int:
    from objstore.minio_takeover.cleanup import Cleanup  # noqa: PLC0415 - `--help` does not need the storage layer

    try:
        named = [*dict.fromkeys(expand_ranges(volumes))]
        with reach_directories(named) as directories, ExitStack() as locks:
            cleanup = Cleanup(directories, locks)
            files, size = cleanup.count()
            notes = [f"Not acknowledged: {text}." for text in cleanup.findings]
            if cleanup.has_files_to_remove and not dry_run:
                question = (
                    f"This removes {_amount(files, size)}. You cannot go back to MinIO afterwards."
                )
                confirm(" ".join([*notes, question]))
                cleanup.run()
            kept = [] if dry_run else cleanup.kept_folders()
    except StartupError as error:
        return print_startup_error(error, "Nothing was removed:")
    except OSError as error:
        raise click.ClickException(
            f"{error}. Remove the cause, and run the command again to resume."
        ) from error
    lines = [*notes, f"{'Would remove' if dry_run else 'Removed'} {_amount(files, size)}."]
    lines += [
        f"Kept {folder}, which is a link, or has files that objstore does not serve."
        for folder in kept
    ]
    result = {"dry_run": dry_run, "files": files, "bytes": size, "kept": kept}
    echo_response(result | {"findings": cleanup.findings}, lines, is_json=is_json)
    return 0


def _amount(files: int, size: int) -> str:
    return f"{counted(files, 'file')} of MinIO ({format_size(size)})"
