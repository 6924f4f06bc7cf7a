"""The command `objstore-node review-minio`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from objstore.cli.directories import reach_directories
from objstore.cli.errors import print_startup_error
from objstore.cli.options import VOLUME, expand_ranges, json_option
from objstore.cli.output import echo_response
from objstore.model.startup import StartupError

__all__ = ["review_minio"]

_HELP: Final = """List what differs between MinIO and a server that takes over its volumes.

Name all volumes, and set the server's MINIO_* variables. Before the import, this is its dry run: it tries the settings, users
and bucket configurations on a temporary store, and checks the objects' metadata and the space. It does not change the volumes,
and MinIO can keep running. After the import, it lists the findings that `status` shows until they are acknowledged.

Exit code: 0 nothing is left to review; 1 there are findings; 2 the import would stop, or the volumes cannot be read.

\b
Examples:
  objstore-node review-minio /data
  objstore-node review-minio /data --acknowledge
"""


@click.command(help=_HELP, short_help="List what differs after an in-place import from MinIO.")
@click.argument("volumes", metavar="DIR...", nargs=-1, required=True, type=VOLUME)
@click.option(
    "--acknowledge", is_flag=True, help="Accept the listed findings of a finished import."
)
@json_option
def review_minio(volumes: tuple[Path, ...], *, acknowledge: bool, is_json: bool) -> int:
    import asyncio  # noqa: PLC0415 - keeps `--help` fast

    from objstore.minio_takeover.review import review_volumes  # noqa: PLC0415

    try:
        unique_volumes = list(dict.fromkeys(expand_ranges(volumes)))
        with reach_directories(unique_volumes, imports_minio=True) as directories:
            review = asyncio.run(review_volumes(directories, acknowledge=acknowledge))
    except StartupError as error:
        return print_startup_error(error, "The volumes cannot be reviewed:")
    except OSError as error:
        raise click.ClickException(f"{error}. Run the command as the server's user.") from error
    lines = [f"Acknowledged: {text}" for text in review.acknowledged]
    lines += [f"To review: {text}" for text in review.findings]
    lines += [f"Stops the import: {text}" for text in review.obstacles]
    result = {
        "findings": review.findings,
        "acknowledged": review.acknowledged,
        "obstacles": review.obstacles,
    }
    echo_response(result, lines or ["No findings."], is_json=is_json)
    if review.obstacles:
        return 2
    return 1 if review.findings else 0
