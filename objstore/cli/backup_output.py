"""The progress line and the reports that `backup` and `restore` share."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from objstore.cli.healing import duration_text
from objstore.cli.output import show_progress, with_store
from objstore.config.text import printable

if TYPE_CHECKING:
    from objstore.backup.manifest import BackupManifest

__all__ = [
    "ProgressLine",
    "describe_contents",
    "describe_keys",
    "progress_option",
    "report",
    "report_replicas",
]

_DRAW_S: Final = 0.2
_LOG_S: Final = 30.0
_RATE_SAMPLES: Final = 300
"""The remaining time follows the rate in this many seconds, because linked and copied shards come at very different rates."""
_RATE_S_MIN: Final = 2.0

_REPLICA_WARNING: Final = (
    "warning: damaged files for which the backup has enough intact replicas or shards"
)
_REPLICA_STEP: Final = (
    "run `objstore-node scrub start --wait` on the running store, which repairs catalogs and shards. A restart repairs a "
    "control.sqlite. If the damage recurs, replace the drive."
)
_SEVERAL_MOMENTS: Final = (
    "Note: this backup holds the partitions of a bucket at different moments, so it can have a write and lack an earlier one. "
    "To save one moment, the backup command and all nodes need a release after 0.2.0."
)
_NEARLY_ONE_MOMENT: Final = "Note: the server wrote without a pause, so the buckets in this backup can be milliseconds apart."

progress_option: Final = click.option(
    "--progress",
    "logs_progress",
    is_flag=True,
    help="If standard error is not a terminal, print the progress there every 30 seconds.",
)


class ProgressLine:
    """The current step with its remaining time. A terminal always shows it, and a log only with `is_logged`."""

    def __init__(self, verb: str, *, is_logged: bool = False) -> None:
        self._verb = verb
        self._is_logged = is_logged
        self._step = ""
        self._samples: deque[tuple[float, int]] = deque(maxlen=_RATE_SAMPLES)
        self._draw_at_s = self._log_at_s = 0.0

    def show(self, done: int, total: int, copied_bytes: int) -> None:
        time_left = self._time_left(self._verb, done, total)
        if time_left is not None:
            share = f" ({done / total:.0%})" if total else ""
            size = f", {copied_bytes / 1e6:,.0f} MB copied" if copied_bytes else ""
            self._draw(f"{self._verb} {done:,} of {total:,} shards{share}{size}{time_left}")

    def show_catalog(self, step: str, done: int, total: int) -> None:
        time_left = self._time_left(step, done, total)
        if time_left is not None:
            self._draw(f"{step}: {done / total:.0%}{time_left}" if total else step)

    def _time_left(self, step: str, done: int, total: int) -> str | None:
        """Return the text for the remaining time of a step, or None if it is too early for another line."""
        now_s = time.monotonic()
        if step != self._step:
            self._step = step
            self._samples = deque([(now_s, done)], _RATE_SAMPLES)
        elif now_s < self._draw_at_s:
            return None
        self._draw_at_s = now_s + _DRAW_S
        if now_s >= self._samples[-1][0] + 1:
            self._samples.append((now_s, done))
        since_s, before = self._samples[0]
        if now_s - since_s < _RATE_S_MIN or not before < done < total:
            return ""
        left_s = (total - done) * (now_s - since_s) / (done - before)
        return f", about {duration_text(round(left_s))} to go"

    def _draw(self, text: str) -> None:
        if not show_progress(text) and self._is_logged and time.monotonic() >= self._log_at_s:
            self._log_at_s = time.monotonic() + _LOG_S
            click.echo(text, err=True)


def describe_contents(manifest: BackupManifest) -> None:
    if manifest.excluded_buckets:
        click.echo(f"These buckets are not in the backup: {', '.join(manifest.excluded_buckets)}.")
    if not manifest.shards:
        click.echo("Small objects have no shards. They are in the catalog, which is included.")
    if manifest.is_one_copy and not manifest.is_one_moment:
        click.echo(_SEVERAL_MOMENTS if manifest.is_cluster else _NEARLY_ONE_MOMENT)


def describe_keys(dirs: Sequence[Path]) -> None:
    from objstore.backup.master_keys import master_key_notes  # noqa: PLC0415 - keeps --help fast

    for note in master_key_notes(dirs):
        click.echo(note)


def report(what: str, names: Sequence[str], next_step: str = "") -> int:
    """List problems of one kind; return the exit code."""
    if not names:
        return 0
    click.echo(f"{what}: {len(names)}", err=True)
    for name in names:
        click.echo(f"  {printable(name)}", err=True)
    if next_step:
        click.echo(f"Next step: {with_store(next_step)}", err=True)
    return 1


def report_replicas(damaged: Sequence[str]) -> None:
    report(_REPLICA_WARNING, damaged, _REPLICA_STEP)
