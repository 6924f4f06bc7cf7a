"""Drive replacement. The rebuild restores everything that the drive held, and reports no loss."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from hypothesis.stateful import precondition

from tests.model.client import ROOT
from tests.model.invariants import READ_BACK, require
from tests.model.machine import Machine, has_objects, pick, picks, step


class Healing(Machine):
    @precondition(lambda self: len(self.store.directories) > 1 and has_objects(self))
    @step(at_most=1, position=picks)
    def replace_drive(self, position):
        store = self.store
        directory = pick(store.directories, position)
        with store.stopped():
            for entry in directory.iterdir():
                (shutil.rmtree if entry.is_dir() else Path.unlink)(entry)
        store.wait_until(self._is_rebuilt, "the drive is rebuilt")
        scrub = store.admin_command("scrub", "start", self.bucket.name, "--wait", "--json")
        is_whole = scrub.code == 0 and json.loads(scrub.stdout)["last"]["repaired"] == 0
        require(is_whole, READ_BACK, f"the scrub after a rebuild ends with {scrub}")
        self.read_again()
        self.require_readable(self.root)

    def _is_rebuilt(self):
        root = self.store.servers[0].clients[ROOT]
        activity, tolerance = (root.admin("GET", path) for path in ("activity", "tolerance"))
        if not (activity.ok and tolerance.ok):
            return False
        report = tolerance.json()
        return (
            not any(
                job["is_running"] for job in activity.json()["jobs"] if job["name"] == "rebuild"
            )
            and not report["is_lower_bound"]
            and report["writes"]["drives"]["count"] > 0
        )
