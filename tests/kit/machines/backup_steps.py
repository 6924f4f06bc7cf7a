"""The commands `backup` and `restore`, as an operator runs them for a standalone store."""

from __future__ import annotations

import json
from pathlib import Path

from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE

__all__ = ["FORMS", "back_up", "restore_into", "restore_words", "tiny_store"]

FORMS = {"one-copy": ("--one-copy",), "all-drives": ()}
"""The options that select each form of a backup."""


def tiny_store(folder: Path, drives: int) -> MixedCluster:
    """Return a stopped standalone store with the layout `TINY`."""
    return MixedCluster(folder, nodes=1, drives=drives, tuned=TINY | BUSY_MACHINE)


def back_up(store: MixedCluster, to: Path, *options: str) -> Path:
    """Make a complete backup, and return its folder."""
    directories = map(str, store.directories(0))
    done = store.run(CURRENT, "backup", *directories, f"--to={to}", "--json", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return Path(json.loads(done.stdout)["folder"])


def restore_words(store: MixedCluster, backup: Path) -> list[str]:
    """Create the empty directories of a store, and return the command that restores a backup into them."""
    for directory in store.directories(0):
        directory.mkdir(parents=True)
    return ["restore", str(backup), *(f"--to={one}" for one in store.directories(0))]


def restore_into(store: MixedCluster, backup: Path, *options: str, code: Path = CURRENT) -> str:
    """Restore a backup without any problem, and return the command's output."""
    done = store.run(code, *restore_words(store, backup), *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
