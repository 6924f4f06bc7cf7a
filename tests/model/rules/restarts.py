"""Restarts, and commands on a stopped store while lifecycle actions become due."""

from __future__ import annotations

import json

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from tests.model.clock import DAY
from tests.model.invariants import DRY_RUN, require
from tests.model.machine import step
from tests.model.rules.lifecycle import Lifecycle

READING_COMMANDS = [
    "bucket list",
    "bucket quota {bucket}",
    "pitr window {bucket}",
    "pitr status {bucket}",
    "search {bucket}",
    "master-key list",
    "scrub status",
    "user list",
    "limit list",
]


class Restarts(Lifecycle):
    @step(at_most=1)
    def restart(self):
        with self.store.stopped():
            self.read_again()

    @precondition(lambda self: not self.store.is_cluster)
    @step(at_most=2, days=st.integers(0, 4), command=st.sampled_from(READING_COMMANDS))
    def read_while_stopped(self, days, command):
        """The last command is a lifecycle preview. It must list everything that is missing after the start."""
        name, before = self.bucket.name, self.bucket.objects()
        with self.store.stopped():
            self.clock.advance(days * DAY)
            self._offline(*command.format(bucket=name).split())
            preview = self.lifecycle and self._offline(
                "lifecycle", "preview", name, "--samples=1000", "--json"
            )
        self.store.run_lifecycle()
        self.read_again()
        self.settle()
        if preview:
            self.require_predicted(json.loads(preview), before)

    def _offline(self, *words):
        result = self.store.admin_command(*words)
        require(result.code == 0, DRY_RUN, f"{words} on the stopped store ends with {result}")
        return result.stdout
