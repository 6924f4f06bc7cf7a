"""Live benchmark output: a progress line on a terminal, and JSON lines in a file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import IO, Any

from objstore import __version__
from objstore.bench.load import Progress
from objstore.bench.machine import commit, file_system, machine
from objstore.bench.results import Figures
from objstore.bench.session import Plan, Screen, measurements
from objstore.cli.bench.report import progress_line
from objstore.cli.output import show_progress
from objstore.model.plural import counted
from objstore.operating_system.clock import SystemClock

__all__ = ["Terminal", "heading"]


class Terminal(Screen):
    """Shows one updating line on a terminal. It collects the results, and writes each as a JSON line immediately."""

    def __init__(self, file: IO[str] | None, plan: Plan, *, data: Path | None = None) -> None:
        self.rows: list[Figures] = []
        self._file = file
        self._where: dict[str, Any] = {
            "endpoint": "own" if data else plan.target.url,
            "payload": "signed" if plan.is_signed else "unsigned",
            "version": __version__,
            "commit": commit(),
            "machine": machine() | ({"data_on": file_system(data)} if data else {}),
        }

    def finished(self, figures: Figures) -> None:
        self.rows.append(figures)
        if self._file is not None:
            line = figures.as_line() | self._where | {"at_ms": SystemClock().now()}
            self._file.write(json.dumps(line) + "\n")
            self._file.flush()

    def progress(self, title: str, duration_s: float) -> Progress | None:
        """Return the callback that draws a measurement's progress line."""
        if not show_progress():
            return None

        def draw(elapsed_s: float, done: int, errors: int) -> None:
            line = progress_line(
                title, elapsed_s=elapsed_s, duration_s=duration_s, done=done or None, errors=errors
            )
            show_progress(line)

        return draw


def heading(plan: Plan, *, data: Path | None = None) -> str:
    """Return what will be measured, where, and how long that takes."""
    count = sum(1 for _ in measurements(plan))
    seconds = count * plan.duration_s
    duration = f"{seconds / 60:.0f} min" if seconds >= 100 else f"{seconds:.0f} s"
    where = plan.target.url
    if data is not None:
        kind = file_system(data)
        where = f"a temporary server with data in {data} ({kind or 'unknown file system'})"
        if kind == "tmpfs":
            where += (
                "\ntmpfs is in memory, so fsync costs nothing. Use --data DIR to measure a drive."
            )
    facts = machine()
    return (
        f"objstore bench {__version__} on {facts['cpu']}, {counted(facts['cores'] or 1, 'core')}, Python {facts['python']}\n"
        f"Measuring {where}\n"
        f"{counted(count, 'measurement')}, at most {duration} plus setup time\n"
    )
