"""Random histories of writes, rule changes and lifecycle commands, checked against a reference model that has no index.

The model shares no code with the evaluator. Stale and repeated commands stand for overlapping runners. Set
`OBJSTORE_LIFECYCLE_HISTORIES` for a longer run.
"""

from __future__ import annotations

import os
import random
from collections import Counter, defaultdict

import pytest
from msgspec.structs import replace

from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.state_machine import lifecycle_walk
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import (
    AbortUpload,
    ApplyLifecycle,
    ApplySettings,
    LifecycleApplied,
    OpenShard,
    PutVersion,
    SetVersioning,
    TransitionVersion,
    UpdateAttributes,
    WalkBucket,
)
from objstore.metadata.state_machine.due import UPLOAD, VERSION, WALK
from objstore.metadata.state_machine.records import PART_CODEC, version_of
from objstore.metadata.unreplicated.transaction import Transactor
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import ObjstoreError
from objstore.model.lifecycle.rules import (
    Expiration,
    Filter,
    Lifecycle,
    NoncurrentAction,
    Rule,
    Transition,
)
from objstore.model.object_lock import LockConfiguration, ObjectLock, Retention, RetentionMode
from objstore.model.objects import ExtentBody, Versioning
from objstore.observability.catalog_stats import CatalogStats
from tests.kit.catalogues.commands import CommandKit
from tests.kit.fakes.memory_state import MemoryState
from tests.properties.test_catalog_apply import BUCKET, PARTITION, recounted, sql_rows

HISTORIES = int(os.environ.get("OBJSTORE_LIFECYCLE_HISTORIES", "40"))
DAY = 1000
KEYS = (b"a/1", b"a/2", b"b")
TAGS = (("x", "1"), ("y", "2"))
CLASSES = ("STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "GLACIER")
STEPS = {
    "put": 8, "multipart": 1, "delete": 3, "delete_version": 2, "tag": 2, "create_upload": 1, "abort_upload": 1,
    "versioning": 1, "rules": 1, "tick": 4, "plan": 4, "deliver": 6, "drain": 1,
}  # fmt: skip


def random_rule(rng, name):
    def maybe(value):
        return value if rng.random() < 0.5 else None

    def days():
        return rng.randint(1, 5)

    tags = TAGS[: rng.choice((0, 0, 1, 2))]
    is_plain = not tags and rng.random() < 0.5
    prefix = rng.choice(("", "", "a/", "b"))
    expirations = [Expiration(days()), Expiration(date=1_000_000 + 3 * days() * DAY)]
    expirations += [Expiration(removes_lone_markers=True)] * is_plain
    target = rng.choice(CLASSES[1:])
    return Rule(
        name,
        is_enabled=rng.random() < 0.9,
        filter=Filter(prefix=prefix, tags=tags, larger_than=None if is_plain else 0),
        expiration=maybe(rng.choice(expirations)),
        transitions=(Transition(target, days() - 1),) * rng.randint(0, 1),
        noncurrent_expiration=maybe(NoncurrentAction(days(), maybe(rng.randint(1, 3)))),
        noncurrent_transitions=(NoncurrentAction(days(), None, target),) * rng.randint(0, 1),
        abort_upload_days=days() if is_plain else None,
    )


class History:
    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.kit = CommandKit(BUCKET)
        self.state = MemoryState()
        self.log = []
        self.planned = []
        self.rules = ()
        self.revision = 0
        self.actions = Counter()
        self.has_lock = rng.random() < 0.3
        self.submit(self.kit.make(OpenShard))
        self.shard = self.state.bucket(BUCKET)
        if self.has_lock or rng.random() < 0.5:
            self.submit(self.kit.make(SetVersioning, versioning=Versioning.ENABLED))
        if self.has_lock or rng.random() < 0.5:
            self.step_rules()

    def submit(self, command):
        try:
            result = apply(self.state, command)
        except ObjstoreError as error:
            result = error
        self.log.append((command, result))
        return result

    # --- the reference model

    def versions(self):
        """Return the versions of each key, newest first."""
        rows = [*self.state.objects.values(), *(r for v in self.state.versions.values() for r in v)]
        found = defaultdict(list)
        for row in sorted(rows, key=lambda row: -row.sequence):
            found[row.key].append(version_of(row))
        return found

    def by_sequence(self):
        return {
            version.sequence: version for stack in self.versions().values() for version in stack
        }

    def uploads(self):
        return {row.upload.upload_id: row.upload for row in self.state.uploads.values()}

    def matching(self, key, size=0, tags=()):
        return [
            rule
            for rule in self.rules
            if rule.is_enabled
            and key.startswith(rule.filter.prefix.encode())
            and set(rule.filter.tags) <= set(tags)
            and (rule.filter.larger_than is None or size > rule.filter.larger_than)
        ]

    def wanted(self, stack, position, now):
        """Return what the rules allow for one version now: "expire", "delete", or the names of storage classes."""
        version, found = stack[position], set()
        for rule in self.matching(version.key, version.size, version.tags):
            if position:
                age, steps = now - stack[position - 1].last_modified, rule.noncurrent_actions
                steps = [step for step in steps if position - 1 >= (step.retained or 0)]
                due = {step.storage_class or "delete" for step in steps if age >= step.days * DAY}
            else:
                due = current_actions(rule, version, now, is_alone=len(stack) == 1)
            may_move = rule.filter.has_size_bound or version.size >= 128 * 1024
            lower = CLASSES[CLASSES.index(version.storage_class) + 1 :] if may_move else ()
            found |= due & {"expire", "delete", *lower}
        lock = version.lock
        is_locked = lock and (lock.legal_hold or (lock.retention and lock.retention.until > now))
        return found - {"delete"} if is_locked else found

    def is_abandoned(self, upload, now):
        days = [rule.abort_upload_days for rule in self.matching(upload.key)]
        return any(now >= upload.initiated + count * DAY for count in days if count)

    def due_now(self, now):
        found = {
            (key, VERSION, version.version_id)
            for key, stack in self.versions().items()
            for position, version in enumerate(stack)
            if self.wanted(stack, position, now)
        }
        uploads = self.uploads().values()
        return found | {(u.key, UPLOAD, u.upload_id) for u in uploads if self.is_abandoned(u, now)}

    # --- the job

    def entries(self):
        due = (entry for entry in self.state.schedule.values() if entry.at <= self.kit.at)
        return sorted(due, key=lambda entry: (entry.at, entry.sequence))

    def command_for(self, entry):
        kit = self.kit
        if entry.kind == WALK:
            return kit.make(WalkBucket, now=kit.at)
        target = {"key": entry.key, "entry_kind": entry.kind, "entry_id": entry.id}
        return kit.make(ApplyLifecycle, **target, now=kit.at, marker_id=kit.next_id().hex())

    def deliver(self, command):
        """Apply a command of the job under a new op-id, check that the model allows every change, and return its follow-up."""
        stacks, before, uploads = self.versions(), self.by_sequence(), self.uploads()
        result = self.submit(replace(command, op_id=self.kit.next_id()))
        assert not isinstance(result, Exception)
        after = self.by_sequence()
        for stack in stacks.values():
            self.check_changes(stack, after, set(after) - set(before), command.now)
        for upload_id in uploads.keys() - self.uploads().keys():
            assert self.is_abandoned(uploads[upload_id], command.now)
        if not isinstance(result, LifecycleApplied):
            return None
        self.actions["rewrite" if result.rewrite_class else result.action] += 1
        return self.rewrite(command, result, stacks) if result.rewrite_class else None

    def check_changes(self, stack, after, added, now):
        is_hidden = any(after[sequence].key == stack[0].key for sequence in added)
        if is_hidden:
            assert "expire" in self.wanted(stack, 0, now)
        for position, version in enumerate(stack):
            allowed, kept = self.wanted(stack, position, now), after.get(version.sequence)
            if kept is not None:
                assert kept.storage_class in {version.storage_class, *allowed}
                assert (
                    replace(kept, storage_class=version.storage_class, body=version.body) == version
                )
            elif is_hidden:  # Only a null marker takes the place of a version.
                assert (version.version_id, self.shard.versioning) == ("null", Versioning.SUSPENDED)
            else:
                assert (
                    "expire" if self.shard.versioning is Versioning.UNSET else "delete"
                ) in allowed

    def rewrite(self, command, plan, stacks):
        (version,) = (v for v in stacks[command.key] if v.version_id == command.entry_id)
        copies = [(old.data_id, replace(old, data_id=self.kit.next_id())) for old in plan.extents]
        return self.kit.make(
            TransitionVersion,
            key=command.key,
            version_id=command.entry_id,
            sequence=version.sequence,
            now=self.kit.at,
            storage_class=plan.rewrite_class,
            replacements=tuple(copies),
        )

    # --- steps

    def step_plan(self):
        self.planned += map(self.command_for, self.entries()[:3])

    def step_deliver(self):
        """Deliver one of the last commands. It stays in the list, so it can arrive again much later."""
        if self.planned and (follow_up := self.deliver(self.rng.choice(self.planned[-12:]))):
            self.planned.append(follow_up)

    def step_drain(self):
        for _ in range(1000):
            entries = self.entries()
            if not entries:
                break
            if follow_up := self.deliver(self.command_for(entries[0])):
                self.deliver(follow_up)
                self.planned.append(follow_up)
        assert not self.entries()
        assert not self.due_now(self.kit.at)

    def step_tick(self):
        self.kit.at += self.rng.choice((1, DAY // 2, DAY, 2 * DAY))

    def step_rules(self):
        self.rules = tuple(random_rule(self.rng, f"r{n}") for n in range(self.rng.randint(0, 4)))
        self.revision += 1
        settings = BucketSettings(
            self.revision,
            lock=LockConfiguration() if self.has_lock else None,
            lifecycle=Lifecycle(self.rules, day_ms=DAY) if self.rules else None,
        )
        self.submit(self.kit.make(ApplySettings, settings=settings))

    def step_versioning(self):
        states = [Versioning.ENABLED] + [Versioning.SUSPENDED] * (not self.has_lock)
        self.submit(self.kit.make(SetVersioning, versioning=self.rng.choice(states)))

    def step_put(self):
        rng, kit = self.rng, self.kit
        fields = {"tags": TAGS[: rng.randint(0, 2)], "storage_class": rng.choice(CLASSES[:2])}
        if rng.random() < 0.5:
            fields |= {"size": 200_000, "body": ExtentBody(kit.extent(200_000))}
        if self.has_lock and rng.random() < 0.5:
            retention = Retention(rng.choice(list(RetentionMode)), kit.at + rng.randint(1, 9) * DAY)
            fields["lock"] = ObjectLock(retention, legal_hold=rng.random() < 0.2)
        self.submit(kit.make(PutVersion, version=kit.version(rng.choice(KEYS), b"same", **fields)))

    def step_create_upload(self):
        command = self.kit.create_upload(self.rng.choice(KEYS))
        self.submit(command)
        parts = [self.kit.put_part(command.upload, number, 5 << 20) for number in (1, 2)]
        for part in parts:
            self.submit(part)
        return command.upload, [part.part for part in parts]

    def step_multipart(self):
        self.submit(self.kit.complete(*self.step_create_upload()))

    def step_abort_upload(self):
        for upload in list(self.uploads().values())[:1]:
            self.submit(self.kit.make(AbortUpload, key=upload.key, upload_id=upload.upload_id))

    def step_delete(self):
        self.submit(self.kit.delete(self.rng.choice(KEYS)))

    def some_version(self):
        versions = list(self.by_sequence().values())
        return self.rng.sample(versions, min(1, len(versions)))

    def step_delete_version(self):
        for version in self.some_version():
            self.submit(self.kit.delete_version(version.key, version.version_id))

    def step_tag(self):
        for version in self.some_version():
            target = {"key": version.key, "version_id": version.version_id}
            tags = TAGS[: self.rng.randint(0, 2)]
            self.submit(self.kit.make(UpdateAttributes, **target, tags=tags))

    def run(self, count):
        for name in self.rng.choices(list(STEPS), list(STEPS.values()), k=count):
            getattr(self, f"step_{name}")()
            entries = {entry[:3] for entry in self.entries()}
            if not any(kind == WALK for _, kind, _ in entries):
                assert self.due_now(self.kit.at) <= entries
        self.kit.at += 100 * DAY
        self.step_drain()

    def check_end(self):
        """No live data is garbage, no counter is off, and the index holds nothing but the markers that were just created."""
        state = self.state
        bodies = [version.body for version in self.by_sequence().values()]
        bodies += [
            PART_CODEC.decode(r.record).body for v in state.parts.values() for r in v.values()
        ]
        live = {body.extent.data_id for body in bodies if isinstance(body, ExtentBody)}
        garbage = [extent.data_id for _, extent in state.garbage.values()]
        assert not live.intersection(garbage)
        assert len(set(garbage)) == len(garbage)
        assert self.shard.usage.freeze() == recounted(state.rows())
        present = {(v.key, VERSION, v.version_id) for v in self.by_sequence().values()}
        assert {entry[:3] for entry in state.schedule.values()} <= present


def current_actions(rule, version, now, *, is_alone):
    step, age = rule.expiration, now - version.last_modified
    is_due = step is not None and (now >= step.date if step.date else age >= (step.days or 0) * DAY)
    if version.is_delete_marker:
        return {"delete"} if is_due and is_alone else set()
    due = {move.storage_class for move in rule.transitions if age >= move.days * DAY}
    return due | {"expire"} if is_due and not step.removes_lone_markers else due


@pytest.fixture(autouse=True)
def short_walk_steps(monkeypatch):
    monkeypatch.setattr(lifecycle_walk, "WALK_ROWS", 2)


def test_lifecycle_does_all_that_is_due_and_nothing_else():
    actions = Counter()
    for seed in range(HISTORIES):
        history = History(seed)
        try:
            history.run(120)
            history.check_end()
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        actions += history.actions
    kinds = {
        "expire",
        "delete_noncurrent",
        "delete_marker",
        "transition",
        "rewrite",
        "abort_upload",
    }
    assert kinds <= set(actions)


@pytest.mark.parametrize("seed", range(max(1, HISTORIES // 10)))
def test_sqlite_agrees_with_the_memory_state(seed, tmp_path):
    history = History(seed)
    history.run(120)
    connection = open_catalog_writer(tmp_path / "catalog.sqlite")
    connection.pragma("synchronous", "OFF")
    transactor, results = Transactor(connection, CatalogStats()), []
    for start in range(0, len(history.log), 7):
        results += transactor.run(
            [(PARTITION, command) for command, _ in history.log[start : start + 7]]
        )
    rows = sql_rows(connection)
    due = connection.execute(
        "SELECT key, kind, id, lane, at, sequence, position FROM due"
    ).fetchall()
    connection.close()
    assert results == [result for _, result in history.log]
    assert rows == history.state.rows()
    assert sorted(due) == sorted(history.state.schedule.values())
