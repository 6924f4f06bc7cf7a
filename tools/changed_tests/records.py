"""The record of a test file's last run. Each worker writes its own part, so an interrupted run keeps the finished files."""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass, field
from pathlib import Path

PROCESS = "<process>"
"""Stands for a program other than the product, which can read any file."""


@dataclass
class Record:
    """What a test file used at the snapshot `tree`. It proves something only if `passed` equals `total`."""

    tree: str
    total: int = -1
    passed: int = 0
    used: set[str] = field(default_factory=set)
    """Files, listed directories, `file::function`, `SERVER` and `PROCESS`."""
    edited: set[str] = field(default_factory=set)
    """Files that changed during the run."""

    def save(self, directory: Path, run: int, worker: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        draft = directory / f"{run}-{worker}.tmp"
        draft.write_bytes(gzip.compress(json.dumps(vars(self), default=sorted).encode(), 1))
        draft.replace(draft.with_suffix(".gz"))
        for part in directory.glob("*.gz"):
            if not part.name.startswith(f"{run}-"):
                part.unlink(missing_ok=True)

    @classmethod
    def load(cls, directory: Path) -> Record | None:
        if not directory.exists():
            return None
        paths, record = list(directory.glob("*.gz")), cls("")
        if len({path.name.partition("-")[0] for path in paths}) != 1:
            return record
        for path in paths:
            try:
                part = json.loads(gzip.decompress(path.read_bytes()))
            except (OSError, EOFError, ValueError):
                return cls("")
            record.tree, record.total = part["tree"], part["total"]
            record.passed += part["passed"]
            record.used.update(part["used"])
            record.edited.update(part["edited"])
        return record
