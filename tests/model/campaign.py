"""A run of the model test: its stores, its rounds of Hypothesis, and the counts that it prints."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import structlog
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.tuning import import_product, tune
from tests.kit.s3_twin.arena import quick_directory
from tests.model.client import ROOT, SECRET, USER
from tests.model.clock import MovedClock
from tests.model.machine import Machine
from tests.model.shortcuts import take_shortcuts
from tests.model.store import DEFAULTS, INLINE_BYTES, SHAPES, Store
from tests.model.wire import KMS_KEYS

STEPS = 24
"""Including those that set a bucket up."""
STEPS_MIN = 10
"""Hypothesis also tries shorter sequences. They are checked, but not counted."""
_ROUND = 9
"""Sequences with one seed. From the tenth on, Hypothesis would mostly vary earlier ones and cut them short."""
_PARTITIONS = 8
"""Of a catalog, except in long runs. Starts, scrubs and backups would spend most of their time on empty ones."""
_BUCKETS_PER_DIRECTORY = 50
"""Each change of a bucket's settings costs more in a store with more buckets."""


class Variant(NamedTuple):
    """A key of `SHAPES`, and a key of `DEFAULTS`."""

    shape: str
    command: str = "server"


class Campaign:
    def __init__(
        self, variant: Variant, home: Path, clock: MovedClock, etcd_url: str, log: list[dict]
    ) -> None:
        self.shape, self.command = SHAPES[variant.shape], variant.command
        self.home, self.clock, self._etcd_url = home, clock, etcd_url
        self.started = self.sequences = 0
        self.rules: Counter[str] = Counter()
        self.outcomes: Counter[tuple[str, bool]] = Counter()
        """Requests by entry point and success."""
        self.first_failure = 0
        self._store: Store | None = None
        self._buckets = 0
        self._log = log

    def run(self, subjects: Sequence[type[Machine]], sequences: int, first_seed: int) -> None:
        """Run rounds with consecutive seeds until this many more sequences have passed."""
        bases = [one for one in subjects if not any(one in other.__mro__[1:] for other in subjects)]
        machine = type("Server", tuple(bases), {})
        phases = [Phase.generate, *[Phase.shrink] * bool(os.environ.get("OBJSTORE_MODEL_SHRINK"))]
        goal = self.sequences + sequences
        while self.sequences < goal:
            options = settings(
                max_examples=min(_ROUND, max(2, goal - self.sequences)),
                stateful_step_count=STEPS,
                phases=phases,
                database=None,
                deadline=None,
                report_multiple_bugs=False,
                suppress_health_check=list(HealthCheck),
            )
            try:
                run_state_machine_as_test(seed(first_seed)(lambda: machine(self)), settings=options)
            except Exception as error:
                error.add_note(
                    f"Sequence {self.first_failure or self.started} failed, in the round with seed {first_seed}."
                )
                raise
            first_seed += 1

    def store(self) -> Store:
        """Return a running store with the user and the KMS keys. Sequences share it until it has many buckets, or has grown."""
        count = self.shape.nodes * self.shape.directories
        has_grown = self._store is not None and len(self._store.directories) > count
        has_ssds = self._store is not None and bool(self._store.catalog_directories)
        if has_grown or has_ssds or self._buckets >= _BUCKETS_PER_DIRECTORY * count:
            self.close()
        if self._store is None:
            self._store = store = Store(
                self.shape,
                self.home / f"store-{self.started}",
                self._etcd_url,
                DEFAULTS[self.command],
            )
            store.start()
            (secret := store.home / "secret").write_text(SECRET)
            self._prepare(
                "user",
                "add",
                USER,
                "--policy=readwrite",
                f"--access-key={USER}",
                f"--secret-key-file={secret}",
            )
            self.key_arns = {
                name: self._prepare("master-keys", "create", name).split()[-1] for name in KMS_KEYS
            }
            user = store.servers[0].clients[ROOT].admin("POST", "iam/GetUser", UserName=USER)
            self.user_arn = user.json()["User"]["Arn"]
        return self._store

    def new_bucket_name(self) -> str:
        self.started += 1
        self._buckets += 1
        self._log.clear()
        return f"bucket-{self.started}"

    def count_sequence(self, steps: int) -> None:
        self.sequences += steps >= STEPS_MIN

    def record_failure(self, error: BaseException) -> None:
        """Attach the warnings of the nodes, and discard the store, which may be stopped or damaged."""
        for event in self._log:
            if event["log_level"] in {"warning", "error"}:
                error.add_note(f"Logged: {event}")
        self.first_failure = self.first_failure or self.started
        self.close()

    def close(self) -> None:
        store, self._store, self._buckets = self._store, None, 0
        if store is not None:
            store.close()

    def unused_rules(self, subjects: Sequence[type[Machine]]) -> set[str]:
        members = (member for subject in subjects for member in vars(subject).items())
        return {name for name, value in members if hasattr(value, "is_step")} - self.rules.keys()

    def report(self) -> str:
        entries = sorted({entry for entry, _ in self.outcomes})
        return "\n".join(
            [
                f"{self.sequences} sequences of at least {STEPS_MIN} steps, {self.rules.total()} steps in all",
                *(f"  rule {name}: {count}" for name, count in sorted(self.rules.items())),
                *(
                    f"  entry point {one}: {self.outcomes[one, True]} accepted, {self.outcomes[one, False]} rejected"
                    for one in entries
                ),
            ]
        )

    def _prepare(self, *words: str) -> str:
        result = self._store.admin_command(*words)
        assert result.code == 0, result
        return result.stdout


@contextmanager
def open_campaign(variant: Variant, etcd_url: str) -> Iterator[Campaign]:
    """Prepare this process for the nodes and commands."""
    with (
        structlog.testing.capture_logs() as log,
        pytest.MonkeyPatch.context() as patch,
        quick_directory() as home,
    ):
        patch.setattr(
            structlog, "configure", lambda **_: None
        )  # A command would redirect the log of the process.
        take_shortcuts(patch, log)
        if "OBJSTORE_MODEL_SEQUENCES" not in os.environ:
            import_product()  # A module that was imported later would keep the overrides.
            tune(few_partitions(_PARTITIONS) | FEW_FOLDERS, patch.setattr)
        if variant.shape == "coded":  # Otherwise all objects would be small enough for copies.
            patch.setattr("objstore.replication.store.SMALL_BYTES_MAX", 2 * INLINE_BYTES)
        if variant.shape == "four":  # Otherwise only leaders would serve a single client.
            patch.setattr("objstore.metadata.disk_lookups.DiskLookups.is_busy", True)
            patch.setattr("objstore.metadata.replicas.reads.key_shares.FIRST_SAMPLE", 1)
        with closing(Campaign(variant, home, MovedClock(patch), etcd_url, log)) as campaign:
            yield campaign
