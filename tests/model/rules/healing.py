"""Replaced, added and retired drives, and changes of the erasure code. Healing reports no loss, and shared data stays shared."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from tests.model.client import ROOT
from tests.model.invariants import DRY_RUN, READ_BACK, require
from tests.model.machine import has_objects, pick, picks, step
from tests.model.physical import without_growth
from tests.model.rules.objects import Objects


def has_choice_of_code(machine):
    return machine.store.is_cluster and machine.store.shape.directories > 1


class Healing(Objects):
    @initialize(may_grow=st.sampled_from([False, False, True, False]))
    def choose_growth(self, may_grow):
        """Few sequences add a drive, because the next one then needs a new store."""
        self.may_grow = may_grow

    @precondition(has_objects)
    @step(at_most=2, position=picks)
    def copy_to_all_keys(self, position):
        source = pick(self.bucket.objects(), position)
        for key in sorted({"docs/a", "docs/b", "logs/a"} - {source.key}):
            self._copy(ROOT, source, key, source.storage_class, source.encryption)

    @precondition(lambda self: self.may_grow and has_objects(self))
    @step(at_most=1)
    def add_drive(self):
        """One directory becomes three, which rewrites all data with another scheme. In larger stores, shards move."""
        store = self.store
        with without_growth(store, self.began_ms, "the rebalance"):
            before = self._ring_version()
            with store.stopped():
                store.add_directories(1 if len(store.directories) > 1 else 2)
            store.wait_until(lambda: self._ring_version() > before, "a ring is published")
            store.wait_until(self._is_balanced, "the rebalance has ended")
        self._require_whole()

    @precondition(lambda self: len(self.store.directories) > 1 and has_objects(self))
    @step(at_most=1, position=picks)
    def replace_drive(self, position):
        store = self.store
        directory = pick(store.directories, position)
        with without_growth(store, self.began_ms, "the rebuild"):
            with store.stopped():
                for entry in directory.iterdir():
                    (shutil.rmtree if entry.is_dir() else Path.unlink)(entry)
            store.wait_until(self._is_rebuilt, "the drive is rebuilt")
        self._require_whole()

    @precondition(lambda self: self.store.shape.directories > 3 and has_objects(self))
    @step(at_most=1, position=picks)
    def retire_drive(self, position):
        """Four directories then get another scheme. The undo leaves the store as the next sequence expects it."""
        store = self.store
        words = ("drive", "retire", pick(store.directories, position), "--json")
        before, predicted = self._ring_version(), store.admin_command(*words, "--dry-run")
        require(self._ring_version() == before, DRY_RUN, "the dry run has published a ring")
        for undo in ((), ("--undo",)):
            with without_growth(store, self.began_ms, "the rebalance"):
                before, done = self._ring_version(), store.admin_command(*words, *undo)
                require(done.code == 0, READ_BACK, f"`drive retire` ends with {done}")
                require(undo or done == predicted, DRY_RUN, f"{done} differs from {predicted}")
                store.wait_until(lambda v=before: self._ring_version() > v, "a ring is published")
                store.wait_until(self._is_balanced, "the rebalance has ended")
            self._require_whole()

    @precondition(lambda self: has_choice_of_code(self) and has_objects(self))
    @step(at_most=2, goal=st.sampled_from(["node", "two-nodes", "node+drive"]))
    def choose_code(self, goal):
        store, words = self.store, ("tolerance", f"--survive={goal}", "--json")
        before, predicted = self._ring_version(), store.admin_command(*words, "--dry-run")
        require(self._ring_version() == before, DRY_RUN, "the dry run has published a ring")
        with without_growth(store, self.began_ms, "the conversion"):
            chosen = store.admin_command(*words)
            require(chosen.code == 0, READ_BACK, f"the choice of {goal} ends with {chosen}")
            plans = [json.loads(one.stdout) for one in (predicted, chosen)]
            for plan in plans:  # It measures the filesystem, which other tests share.
                plan.pop("used_share", None)
            require(plans[0] == plans[1], DRY_RUN, f"the dry run and the run differ: {plans}")
            store.wait_until(self._is_balanced, "the conversion has ended")
        code = plans[1]["scheme"].split()[0] if goal != "two-nodes" else "1+2"
        for version in self.bucket.visible():
            found = self.root.admin("GET", "explain", bucket=self.bucket.name, key=version.key)
            scheme = found.json()["scheme"]
            is_right = scheme in {None, code} or version.storage_class != "STANDARD"
            require(is_right, READ_BACK, f"{version.key} has {scheme} instead of {code}")
        self._require_whole()

    def _ring_version(self):
        def response():
            """A node that has just started may not reach etcd yet."""
            status = self.root.admin("GET", "cluster")
            return status.ok and status.json()

        return self.store.wait_until(response, "the store reports its ring")["ring"]["version"]

    def _require_whole(self):
        scrub = self.store.admin_command("scrub", "start", self.bucket.name, "--wait", "--json")
        is_whole = scrub.code == 0 and json.loads(scrub.stdout)["last"]["repaired"] == 0
        require(is_whole, READ_BACK, f"the scrub after healing ends with {scrub}")
        self.read_again()
        self.require_readable(self.root)

    def _is_balanced(self):
        """A coordinator that has not received the newest ring would report the previous one as balanced."""
        version = self._ring_version()
        jobs = [job for one in self.store.servers for job in one.node.jobs if job.name == "mover"]
        is_moved = any(job.is_done and job._balanced_version >= version for job in jobs)
        return is_moved and self._is_rebuilt()

    def _is_rebuilt(self):
        root = self.store.servers[0].clients[ROOT]
        activity = root.admin("GET", "activity")
        if not activity.ok or any(
            job["is_running"] for job in activity.json()["jobs"] if job["name"] == "rebuild"
        ):
            return False
        if not (tolerance := root.admin("GET", "tolerance")).ok:
            return False
        report = tolerance.json()
        return not report["is_lower_bound"] and report["writes"]["drives"]["count"] > 0
