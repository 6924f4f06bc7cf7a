"""Seeded histories of two sites: after an exchange in any order, both have the same versions, order, tags and locks.

`OBJSTORE_MERGE_SEEDS` sets the number of histories.
"""

from __future__ import annotations

import os
import random
from contextlib import suppress

import pytest
from msgspec.structs import replace

from objstore.metadata.state_machine.apply import apply
from objstore.metadata.state_machine.commands import (
    ApplySettings,
    MergeVersion,
    OpenShard,
    SetLegalHold,
    SetRetention,
    SetVersioning,
    UpdateAttributes,
)
from objstore.metadata.state_machine.records import version_of
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import BadRequestError, NoSuchVersion, ObjectLocked
from objstore.model.merge import NO_ORIGIN, Origin, Stamps
from objstore.model.names import BucketId
from objstore.model.object_lock import LockConfiguration, ObjectLock, Retention, RetentionMode
from objstore.model.objects import ExtentBody, InlineBody, Versioning
from tests.kit.catalogues.commands import CommandKit
from tests.kit.fakes.memory_state import MemoryState

BUCKET = BucketId(b"b" * 16)
KEYS = (b"a", b"b")
NOW = 1_000_000
SEEDS = int(os.environ.get("OBJSTORE_MERGE_SEEDS", "60"))


class Site:
    """One partition of a bucket."""

    def __init__(self, *, is_locked=True, versioning=Versioning.ENABLED):
        self.state, self.kit = MemoryState(), CommandKit(BUCKET, at=NOW)
        self.run(OpenShard)
        if versioning is not Versioning.UNSET:
            self.run(SetVersioning, versioning=versioning)
        if is_locked:
            self.run(ApplySettings, settings=BucketSettings(1, lock=LockConfiguration()))
        self.shard = self.state.bucket(BUCKET)

    def run(self, kind, at=NOW, **fields):
        return apply(self.state, replace(self.kit.make(kind, **fields), at=at))

    def rows(self, key):
        current = self.state.current(self.shard, key)
        noncurrent = self.state.newest_noncurrents(self.shard, key, 10**6)
        return [*([current] if current else []), *noncurrent]

    def history(self, key):
        """Return the versions, newest first, without what is local to a site."""
        return [
            replace(
                v, sequence=0, arrived=None, origin=Origin(stamps=(v.origin or NO_ORIGIN).stamps)
            )
            for v in map(version_of, self.rows(key))
        ]

    def merge(self, version, **fields):
        """Merge a version, and check that no other one moves up, because the sweep would miss it."""
        before = {row.version_id: row.sequence for row in self.rows(version.key)}
        before.pop("null", None)
        result = self.run(MergeVersion, version=version, trusted_at=NOW, **fields)
        assert all(
            r.sequence <= before.get(r.version_id, r.sequence) for r in self.rows(version.key)
        )
        self.check()
        return result

    def check(self):
        everything, objects = [], 0
        for key in KEYS:
            rows = self.rows(key)
            places = [(row.last_modified, row.version_id) for row in rows]
            assert places == sorted(set(places), reverse=True)
            assert [r.sequence for r in rows] == sorted({r.sequence for r in rows}, reverse=True)
            has_current = self.state.current(self.shard, key) is not None
            assert has_current == bool(rows and not rows[0].is_delete_marker)
            everything, objects = everything + rows, objects + has_current
        usage, markers = self.shard.usage, sum(row.is_delete_marker for row in everything)
        assert (usage.objects, usage.delete_markers) == (objects, markers)
        assert usage.versions == len(everything) - markers
        assert usage.size_bytes == sum(row.size for row in everything)


def write(site, chance, at):
    """Make one random local change, and return the version as it is afterwards."""
    key, version_id = chance.choice(KEYS), f"{chance.getrandbits(128):032x}"
    objects = [row for row in site.rows(key) if not row.is_delete_marker]
    kind = chance.choice(
        ["put", "put", "marker", "tags", "hold", "retention"] if objects else ["put"]
    )
    if kind == "put":
        command = site.kit.put(key)
        version = replace(command.version, version_id=version_id, size=chance.randrange(9))
        apply(site.state, replace(command, at=at, version=version))
    elif kind == "marker":
        command = site.kit.delete(key)
        marker = replace(command.marker, version_id=version_id)
        apply(site.state, replace(command, at=at, marker=marker))
    else:
        version_id = chance.choice(objects[-3:]).version_id
        target = {"key": key, "version_id": version_id, "at": at}
        if kind == "tags":
            site.run(
                UpdateAttributes, **target, tags=chance.choice([(), (("a", "1"),), (("a", "2"),)])
            )
        elif kind == "hold":
            site.run(SetLegalHold, **target, is_on=chance.random() < 0.5)
        else:
            until = 2 * NOW + chance.randrange(5)
            retention = chance.choice([None, *(Retention(mode, until) for mode in RetentionMode)])
            with suppress(ObjectLocked):
                site.run(SetRetention, **target, retention=retention, bypass_governance=True)
    return next(version for version in site.history(key) if version.version_id == version_id)


@pytest.mark.parametrize("seed", range(3))
def test_sites_converge_whatever_the_order_of_delivery(seed):
    for history in range(seed, SEEDS, 3):
        chance = random.Random(history)
        sites, inboxes = (Site(), Site()), ([], [])
        skew = (0, chance.randrange(-40, 40))
        for step in range(60):
            here = chance.randrange(2)
            inboxes[1 - here].append(write(sites[here], chance, NOW + step // 2 + skew[here]))
            while inboxes[here] and chance.random() < 0.3:
                sites[here].merge(chance.choice(inboxes[here]), bypass_governance=True)
        for site, inbox in zip(sites, inboxes, strict=True):
            chance.shuffle(inbox)
            for version in inbox:
                site.merge(version, bypass_governance=True)
        for key in KEYS:
            assert sites[0].history(key) == sites[1].history(key), f"seed {history}"
        changes = sites[0].state.change_count
        for version in inboxes[0]:
            sites[0].merge(version)
        assert sites[0].state.change_count == changes, "repeating a merge changed something"


def made(site, version_id, at, **fields):
    return replace(site.kit.version(b"a", b"x"), version_id=version_id, last_modified=at, **fields)


@pytest.mark.parametrize("order", [1, -1])
def test_many_versions_fit_between_two_neighbors(order):
    site = Site()
    for at in [0, 1000, *range(1, 60)[::order]]:
        site.merge(made(site, f"{at:032x}", at))
    assert len(site.rows(b"a")) == 61


@pytest.mark.parametrize("versioning", list(Versioning))
def test_the_later_null_version_wins(versioning):
    site = Site(is_locked=False, versioning=versioning)
    for at in (5, 9, 7, 9):
        site.merge(made(site, "null", at))
    assert [row.last_modified for row in site.rows(b"a")] == [9]
    assert len(site.state.inline) == 1


def test_a_null_version_moves_past_other_versions():
    site = Site(is_locked=False)
    for version_id, at in (("null", 1), ("a" * 32, 2), ("b" * 32, 4), ("null", 3), ("null", 5)):
        site.merge(made(site, version_id, at))
    assert [row.last_modified for row in site.rows(b"a")] == [5, 4, 2]


def test_only_the_data_of_a_second_upload_becomes_garbage():
    site = Site()
    first, second = (made(site, "a" * 32, 1, body=ExtentBody(site.kit.extent(9))) for _ in range(2))
    for version in (first, first, second):
        site.merge(version)
    assert [extent for _, extent in site.state.garbage.values()] == [second.body.extent]


@pytest.mark.parametrize("mode", list(RetentionMode))
def test_a_merge_does_not_end_an_active_retention(mode):
    site = Site()
    lock = ObjectLock(Retention(mode, 2 * NOW))
    site.merge(made(site, "null", 1, lock=lock))
    removal = made(site, "null", 1, origin=Origin(stamps=Stamps(retention=3 * NOW)))
    for version in (removal, made(site, "null", 2)):
        with pytest.raises(ObjectLocked):
            site.merge(version, bypass_governance=mode is RetentionMode.COMPLIANCE)
    assert site.history(b"a")[0].lock == lock


def test_rejected_merges_store_nothing():
    plain, site = Site(is_locked=False, versioning=Versioning.UNSET), Site()
    with pytest.raises(BadRequestError, match="Enable versioning"):
        plain.merge(made(plain, "a" * 32, 1))
    with pytest.raises(BadRequestError, match="clocks"):
        site.merge(made(site, "a" * 32, 10**12))
    with pytest.raises(NoSuchVersion):
        site.merge(made(site, "a" * 32, 1, body=InlineBody()), is_update=True)
    assert not plain.rows(b"a") + site.rows(b"a")
