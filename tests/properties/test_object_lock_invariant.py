"""No sequence of catalog commands removes a protected version, frees its data or weakens its retention.

The commands ignore what a gateway would check, as those of a stale gateway do.
`OBJSTORE_LOCK_HISTORIES` sets the number of seeds.
"""

from __future__ import annotations

import os
import random
from collections import Counter

import pytest
from msgspec.structs import replace

from objstore.metadata.state_machine import commands as c
from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.due import VERSION
from objstore.metadata.state_machine.records import version_of
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import InvariantError, ObjstoreError
from objstore.model.instant import MS_PER_DAY as DAY
from objstore.model.object_lock import (
    LATEST_DATE,
    LockConfiguration,
    ObjectLock,
    Retention,
    RetentionMode,
)
from objstore.model.objects import ExtentBody, Versioning
from objstore.s3.configurations import KINDS
from objstore.s3.objects.object_lock import date_text, parse_date
from objstore.s3.syntax import xml
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.fakes.memory_state import MemoryState

HISTORIES = int(os.environ.get("OBJSTORE_LOCK_HISTORIES", "25"))
STEPS = 120
MODES = list(RetentionMode)
RULES = b"""<LifecycleConfiguration><Rule><ID>all</ID><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>
<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>"""
LIFECYCLE = KINDS["lifecycle"].parse(xml.decode(RULES, bytes_max=len(RULES)))


class History:
    """Generates commands that mostly address what exists."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.kit = CommandKit(bucket_record().bucket_id)
        self.state = MemoryState()
        self.now = self.kit.at
        self.revision = 0
        apply(self.state, self.kit.make(c.OpenShard))

    @property
    def configuration(self):
        shard = self.state.bucket(self.kit.bucket_id)
        return shard and shard.settings and shard.settings.lock

    def versions(self):
        rows = [*self.state.objects.values()]
        rows += [row for noncurrent in self.state.versions.values() for row in noncurrent]
        return {(row.key, row.version_id): version_of(row) for row in rows}

    def retention(self):
        until = self.now + self.random.randint(-1, 4) * DAY
        return self.random.choice([None, *(Retention(mode, until) for mode in MODES)])

    def lock(self):
        hold = self.random.choice([None, True, False])
        return self.random.choice([None, ObjectLock(self.retention(), hold)])

    def commands(self):
        """Return the next few commands. The wall clock in `at` may be years ahead."""
        pick, kit = self.random.choice, self.kit
        self.now += pick([0, 0, 0, 1, DAY // 2])
        kit.at = self.now + pick([0, 0, 0, 0, 4000 * DAY])
        key = pick([b"a", b"b", b"c"])
        versions = list(self.versions().values())
        groups = [self.writes(key), self.bucket_changes()]
        if versions:
            groups += [self.version_changes(pick(versions))] * 2
        return pick(pick(groups))

    def writes(self, key):
        kit = self.kit
        put = kit.put_extent(key, 10) if self.random.random() < 0.5 else kit.put(key, b"data")
        create = kit.create_upload(key, lock=self.lock())
        part = kit.put_part(create.upload, 1, 10)
        return [
            [replace(put, version=replace(put.version, lock=self.lock()))],
            [create, part, kit.complete(create.upload, [part.part])],
            [kit.delete(key)],
        ]

    def bucket_changes(self):
        pick, make = self.random.choice, self.kit.make
        self.revision += 1
        default = pick([LockConfiguration(), *(LockConfiguration(mode, days=2) for mode in MODES)])
        settings = BucketSettings(
            self.revision, lock=pick([default, default, None]), lifecycle=LIFECYCLE
        )
        versioning = pick([Versioning.ENABLED, Versioning.SUSPENDED])
        changes = [
            [make(c.ApplySettings, settings=settings)],
            [make(c.SetVersioning, versioning=versioning)],
            [make(c.AdvanceVersioning, versioning=versioning, generation=self.revision)],
        ]
        if self.versions():
            changes.append([make(c.CloseShard), make(c.DropShard)])
            changes.append([make(c.FenceShard, deletion=1), make(c.DropFencedShard, deletion=None)])
        return changes

    def version_changes(self, version):
        pick, make = self.random.choice, self.kit.make
        target = {"key": version.key, "version_id": version.version_id}
        release = {"trusted_at": pick([self.now, None]), "bypass_governance": pick([True, False])}
        changes = [
            make(c.DeleteVersion, **target, **release),
            make(c.DeleteVersion, **target, **release),
            make(c.SetRetention, **target, **release, retention=self.retention()),
            make(c.SetLegalHold, **target, is_on=pick([True, False])),
            make(
                c.ApplyLifecycle,
                key=version.key,
                entry_kind=VERSION,
                entry_id=version.version_id,
                now=self.now,
                marker_id=self.kit.next_id().hex(),
            ),
            make(c.SetTags, **target, tags=(("a", "b"),)),
            make(c.UpdateAttributes, **target, acl="public-read"),
        ]
        if isinstance(version.body, ExtentBody):
            extent = target | {"upload_id": None, "data_id": version.body.extent.data_id, "part": 0}
            changes.append(make(c.MoveShards, **extent, misplaced=(), ring_version=2))
            changes.append(make(c.ReplaceExtent, **extent, extent=self.kit.extent(10)))
        elif version.body.upload_id:
            changes.append(make(c.AbortUpload, key=version.key, upload_id=version.body.upload_id))
        return [[command] for command in changes]


def check_version(history, command, old, new):
    """Restate the rules without the product's functions."""
    lock = old.lock or ObjectLock()
    retention = lock.retention
    is_target = (getattr(command, "key", None), getattr(command, "version_id", None)) == (
        old.key,
        old.version_id,
    )
    is_bypassed = is_target and getattr(command, "bypass_governance", False)
    is_retained = retention is not None and retention.until > history.now
    is_retained = is_retained and not (is_bypassed and retention.mode is RetentionMode.GOVERNANCE)
    if not is_retained and not lock.legal_hold:
        return
    assert new is not None
    assert (new.sequence, new.etag) == (old.sequence, old.etag)
    assert has_data(history.state, new)
    changed = new.lock or ObjectLock()
    if is_retained:
        assert changed.retention.mode is retention.mode
        assert changed.retention.until >= retention.until
    if not (is_target and isinstance(command, c.SetLegalHold)):
        assert changed.legal_hold == lock.legal_hold


def has_data(state, version):
    if isinstance(version.body, ExtentBody):
        garbage = {extent.data_id for _, extent in state.garbage.values()}
        return version.body.extent.data_id not in garbage
    if version.body.upload_id:
        return any(
            upload == version.body.upload_id and parts for (_, upload), parts in state.parts.items()
        )
    return True


def test_no_command_removes_or_weakens_a_protected_version():
    outcomes = Counter()
    for seed in range(HISTORIES):
        history = History(seed)
        for _ in range(STEPS):
            for command in history.commands():
                outcomes[type(command).__name__, step(history, command)] += 1
    for name in ("DeleteVersion", "SetRetention"):
        assert min(outcomes[name, "ObjectLocked"], outcomes[name, "applied"]) > HISTORIES


def step(history, command):
    before, configuration, changes = (
        history.versions(),
        history.configuration,
        history.state.change_count,
    )
    try:
        apply(history.state, command)
    except InvariantError:
        raise
    except ObjstoreError as error:
        assert history.state.change_count == changes, command
        return type(error).__name__
    after = history.versions()
    for name, old in before.items():
        check_version(history, command, old, after.get(name))
    for name in after.keys() - before.keys():
        if configuration and configuration.mode and not after[name].is_delete_marker:
            assert after[name].lock.retention is not None, command
    shard = history.state.bucket(history.kit.bucket_id)
    if configuration and shard is not None:
        assert history.configuration is not None, command
        assert shard.versioning is Versioning.ENABLED, command
    return "applied"


@pytest.mark.parametrize(
    ("start", "years", "end"),
    [
        ("2027-03-01T12:00:00.000Z", 1, "2028-03-01T12:00:00.000Z"),
        ("2028-02-29T12:00:00.000Z", 1, "2029-03-01T12:00:00.000Z"),
        ("2026-12-31T23:59:59.999Z", 100, "2126-12-31T23:59:59.999Z"),
        ("9990-01-01T00:00:00.000Z", 100, date_text(LATEST_DATE)),
    ],
)
def test_a_default_in_years_follows_the_calendar(start, years, end):
    default = LockConfiguration(RetentionMode.COMPLIANCE, years=years)
    assert date_text(default.default_retention(parse_date(start)).until) == end
