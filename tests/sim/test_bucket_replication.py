"""Two sites that replicate to each other, in virtual time: seeded histories, and the scheduling of large and bad objects.

`OBJSTORE_SITE_HISTORIES` sets the number of histories, and `OBJSTORE_SEED` the first seed.
"""

from __future__ import annotations

import asyncio
import os
import random
from contextlib import asynccontextmanager, suppress
from functools import wraps

import pytest
import structlog
from msgspec.structs import replace

from objstore.bucket_replication import delivery, failures
from objstore.bucket_replication.consumer import BucketReplicationConsumer
from objstore.bucket_replication.site_writer import SiteWriter
from objstore.jobs.events import change_consumer
from objstore.metadata.state_machine import changes, commands, merge, objects
from objstore.metadata.state_machine.records import version_of
from objstore.model.errors import BucketNotEmpty, ObjectLocked
from objstore.model.object_lock import ObjectLock, Retention, RetentionMode
from tests.kit.fakes.virtual_time import run_in_virtual_time
from tests.kit.replication_sites import BYTES_PER_S, DESTINATION, Link, Site, prefix_rule

HISTORIES = int(os.environ.get("OBJSTORE_SITE_HISTORIES", "300"))
FIRST_SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
KEYS = (b"a1", b"a2", b"b")
RULES = (prefix_rule("a"), prefix_rule("b"))
DAY_S = 86_400


@asynccontextmanager
async def two_sites(chance=None, *, has_old_node=False):
    chance = chance or random.Random(0)
    sites = Site(1), Site(2, skew_ms=chance.choice((0, 3000)))
    for site, peer in (sites, sites[::-1]):
        site.link, site.has_old_node = Link(peer, chance), has_old_node
        site.configure(rules=RULES)
        await site.start()
    try:
        yield sites
    finally:
        for site in sites:
            await site.stop()


def view(site):
    return [
        (v.key, v.version_id, v.last_modified, v.is_delete_marker, v.size, v.tags, v.lock)
        for v in map(version_of, site.rows())
    ]


async def settle(sites):
    for step in range(10):
        await asyncio.sleep(30 * 2**step)
        if all(site.is_idle for site in sites):
            assert view(sites[0]) == view(sites[1])
            return
    raise AssertionError([(site.task.cursor.error, site.progress) for site in sites])


def resync(site):
    site.configure(resyncs=((DESTINATION, site.record.settings_revision),))


class History:
    """Each method from `put` on is one kind of step. A seed enables only some faults, so that one does not mask another."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.written, self.locked = set(), set()
        optional = [
            self.lock,
            self.cut,
            self.lose,
            self.reject,
            self.gap,
            self.pause,
            self.wait_for_days,
            resync,
            Site.start,
        ]
        self.steps = [self.put, self.put, self.mark, self.delete, self.delete, self.tag, Site.save]
        self.steps += [step for step in optional if self.chance.random() < 0.6]
        self.steps += [self.lock] * 2 * (self.lock in self.steps)

    async def check(self):
        chance = self.chance
        async with two_sites(chance) as self.sites:
            one, two = self.sites
            # A deletion that arrives after a lock has restored its version needs a resync (ADR 19).
            one.link.delays_deletions = two.link.delays_deletions = self.lock not in self.steps
            for _ in range(chance.randrange(10, 50)):
                if waiting := chance.choice(self.steps)(chance.choice(self.sites)):
                    await waiting
                if pause_s := chance.choice((0, 0, 0.015, 0.25, 1.5)):
                    await asyncio.sleep(pause_s)
                    self.check_statuses()
            for site in self.sites:
                site.link.is_cut, site.link.loss, site.link.rejected = False, 0, {}
                site.configure(rules=RULES)
            await settle(self.sites)
            present, deleted = {row[:2] for row in view(one)}, one.deleted | two.deleted
            assert present >= self.written - deleted, "a version is lost"
            assert (present & deleted) | one.returned | two.returned <= self.locked, (
                "a deleted version is back"
            )
            await asyncio.sleep(2 * DAY_S)
            for site in self.sites:
                site.save()
                assert not site.tombstones
                assert not site.progress.lost_deletes
                assert {site.status(name) for name in present} <= {"COMPLETED", None}

    def check_statuses(self):
        for site, peer in (self.sites, self.sites[::-1]):
            there = {(row.key, row.version_id) for row in peer.rows()} | peer.deleted
            for name in {(row.key, row.version_id) for row in site.rows()} - there:
                assert site.status(name) in {"PENDING", "FAILED"}

    def pick(self, site, *, with_markers=False):
        rows = [row for row in site.rows() if with_markers or not row.is_delete_marker]
        row = rows and self.chance.choice(rows)
        return row and {"key": row.key, "version_id": row.version_id}

    def put(self, site):
        size = self.chance.choice((0, 0, 0, 1, 6)) * BYTES_PER_S
        is_held = self.lock in self.steps and self.chance.random() < 0.2
        name = site.put(
            self.chance.choice(KEYS), size, lock=ObjectLock(None, True) if is_held else None
        )
        self.written.add(name)
        self.locked.update([name] * is_held)

    def mark(self, site):
        key = self.chance.choice(KEYS)
        marker = site.kit.delete(key).marker
        self.written.add((key, site.run(commands.DeleteKey, key=key, marker=marker).version_id))

    def delete(self, site):
        if target := self.pick(site, with_markers=True):
            with suppress(ObjectLocked):
                site.delete(**target, bypass_governance=True)

    def tag(self, site):
        if target := self.pick(site):
            tags = self.chance.choice([(), (("t", "1"),), (("t", "2"),)])
            site.run(commands.UpdateAttributes, **target, tags=tags)

    def lock(self, site):
        if not (target := self.pick(site)):
            return
        chance = self.chance
        self.locked.add(tuple(target.values()))
        if chance.random() < 0.6:
            site.run(commands.SetLegalHold, **target, is_on=chance.random() < 0.5)
            return
        until = site.now() + chance.choice((5, 900 * DAY_S)) * 1000
        retention = chance.choice([None, *(Retention(mode, until) for mode in RetentionMode)])
        with suppress(ObjectLocked):
            site.run(
                commands.SetRetention,
                **target,
                retention=retention,
                trusted_at=site.now(),
                bypass_governance=True,
            )

    def cut(self, site):
        site.link.is_cut = not site.link.is_cut

    def lose(self, site):
        site.link.loss = self.chance.choice((0, 0.4))

    def reject(self, site):
        keys = self.chance.sample(KEYS, self.chance.randrange(3))
        site.link.rejected = {key: self.chance.choice((403, 403, 400, 503)) for key in keys}

    def gap(self, site):
        site.save(bytes_max=self.chance.choice((0, 300)))

    def pause(self, site):
        site.configure(
            rules=tuple(replace(r, is_enabled=self.chance.random() < 0.5) for r in RULES)
        )

    async def wait_for_days(self, _):
        """Outlast the grace period of the tombstones. Both sites are stopped, which saves days of retries."""
        for site in self.sites:
            await site.stop()
        await asyncio.sleep(2 * DAY_S)
        for site in self.sites:
            await site.start()
            site.save()


@pytest.fixture
def small_limits(monkeypatch):
    """Let short histories fill pages, batches, queues and the list of failures."""
    monkeypatch.setattr(delivery, "_PAGE_ROWS", 4)
    monkeypatch.setattr(delivery, "_QUEUED_MAX", 6)
    monkeypatch.setattr(failures, "_LISTED_MAX", 2)
    monkeypatch.setattr(BucketReplicationConsumer, "batch_size", 5)
    monkeypatch.setattr(change_consumer, "_log", structlog.ReturnLogger())


def check_histories(seeds):
    for seed in seeds:
        try:
            run_in_virtual_time(History(seed).check())
        except Exception as error:
            error.add_note(f"Repeat it with OBJSTORE_SEED={seed} OBJSTORE_SITE_HISTORIES=1.")
            raise


@pytest.mark.usefixtures("small_limits")
@pytest.mark.timeout(1200 + HISTORIES)
def test_sites_converge():
    check_histories(range(FIRST_SEED, FIRST_SEED + HISTORIES))


FAULTS = {
    "deletions leave no tombstones": (objects, "tombstone_for", lambda *_: None),
    "merges ignore tombstones": (merge, "is_in_force", lambda *_: False),
    "scans omit tombstones": (Site, "local_tombstone_names", lambda *_: asyncio.sleep(0, [])),
    "disabled rules are not paused": (changes, "_paused_rules", lambda *_: {}),
    "released locks are not sent": (SiteWriter, "_release_locks", lambda *_: asyncio.sleep(0)),
}


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("fault", FAULTS)
def test_the_histories_detect_a_missing_mechanism(fault, monkeypatch):
    monkeypatch.setattr(*FAULTS[fault])
    with pytest.raises(AssertionError):
        check_histories(range(300))


def in_virtual_time(test):
    @wraps(test)
    def run(**arguments):
        run_in_virtual_time(test(**arguments))

    return run


@pytest.mark.parametrize("is_scan", [False, True])
@in_virtual_time
async def test_small_objects_pass_many_large_ones_except_within_a_key(is_scan):
    async with two_sites() as (one, two):
        large = [one.put(b"a%d" % number, 200 * BYTES_PER_S) for number in range(300)]
        others = [one.put(b"b-small"), one.put(b"b-medium", BYTES_PER_S)]
        if is_scan:
            one.save(bytes_max=0)
        await asyncio.sleep(5)
        overwrite, later = one.put(b"a0"), one.put(b"b-later")
        await asyncio.sleep(5)
        assert {row[:2] for row in view(two)} == {*others, later}
        assert {one.status(name) for name in (*large, overwrite)} == {"PENDING"}
        assert is_scan or one.status(later) == "COMPLETED"
        one.save()
        await one.start()
        await settle((one, two))
        assert is_scan or one.progress.sent == len(view(one)), (
            "a restart repeats no finished change"
        )


@pytest.mark.parametrize("status", [400, 500, 503])
@pytest.mark.parametrize("size", [0, BYTES_PER_S])
@in_virtual_time
async def test_an_object_that_breaks_its_request_fails_alone(status, size):
    async with two_sites() as (one, two):
        one.link.rejected = {b"a-bad": status}
        names = [one.put(b"a"), one.put(b"a-bad", size), one.put(b"b")]
        await asyncio.sleep(20)
        assert [one.status(name) for name in names] == ["COMPLETED", "FAILED", "COMPLETED"]
        assert [(f.key, f.cause) for f in one.progress.failures] == [(b"a-bad", f"status {status}")]
        one.link.rejected = {}
        await settle((one, two))


@pytest.mark.parametrize("size", [0, BYTES_PER_S])
@in_virtual_time
async def test_a_brief_server_error_fails_no_object(size):
    async with two_sites() as (one, two):
        one.link.rejected = {b"a": 500}
        name = one.put(b"a", size)
        await asyncio.sleep(1.5)
        assert one.status(name) == "PENDING"
        one.link.rejected = {}
        await settle((one, two))


@in_virtual_time
async def test_a_stale_lock_does_not_restore_a_version():
    async with two_sites() as (one, two):
        names = [two.put(b"a", size, lock=ObjectLock(None, True)) for size in (0, BYTES_PER_S)]
        await settle((one, two))
        one.link.is_cut = True
        for key, version_id in names:
            one.run(commands.SetLegalHold, key=key, version_id=version_id, is_on=False)
            one.delete(key, version_id)
        await two.start()
        await asyncio.sleep(10)
        one.link.is_cut = False
        await settle((one, two))
        assert (view(two), one.returned) == ([], set())


@in_virtual_time
async def test_a_deletion_does_not_reveal_tags():
    async with two_sites() as (one, two):
        received = []
        two.receive = lambda entry, _: received.append(entry)
        key, version_id = one.put(b"a", tags=(("a", "secret"),), lock=ObjectLock(None, True))
        one.run(commands.SetLegalHold, key=key, version_id=version_id, is_on=False)
        one.delete(key, version_id)
        await settle((one, two))
        assert len(received) == 2
        assert "secret" not in repr(received)


@in_virtual_time
async def test_rejected_deletions_survive_a_rolling_upgrade():
    async with two_sites(has_old_node=True) as (one, two):
        names = [one.put(b"a") for _ in range(30)]
        await settle((one, two))
        one.link.rejected = {b"a": 403}
        for name in names:
            one.delete(*name)
        later = one.put(b"b")
        await asyncio.sleep(5)
        assert two.find(later)
        assert not one.tombstones
        one.has_old_node = False
        await asyncio.sleep(60)
        assert one.tombstones
        one.link.rejected = {}
        await settle((one, two))


@in_virtual_time
async def test_a_removed_rule_sends_nothing_that_waited_and_keeps_no_tombstones():
    async with two_sites() as (one, two):
        one.configure(rules=(RULES[0], replace(RULES[1], is_enabled=False)))
        name = one.put(b"b")
        one.delete(*one.put(b"b"))
        await asyncio.sleep(5)
        one.configure(rules=RULES[:1])
        await asyncio.sleep(DAY_S)
        one.save()
        assert (view(two), one.status(name), one.tombstones) == ([], None, {})


@pytest.mark.parametrize("is_paused", [True, False])
@in_virtual_time
async def test_a_bucket_is_not_deleted_before_its_tombstones_are_sent(is_paused):
    async with two_sites() as (one, two):
        name = one.put(b"b")
        await settle((one, two))
        one.configure(rules=(RULES[0], replace(RULES[1], is_enabled=not is_paused)))
        one.link.is_cut = not is_paused
        one.delete(*name)
        one.save(bytes_max=2**30 * is_paused)
        await asyncio.sleep(60)
        one.save()
        with pytest.raises(BucketNotEmpty):
            one.run(commands.CloseShard)
        one.link.is_cut = False
        one.configure(rules=RULES)
        await settle((one, two))
        one.save()
        one.run(commands.CloseShard)


@in_virtual_time
async def test_a_tag_change_sends_a_version_from_before_the_rule():
    async with two_sites() as (one, two):
        one.configure(rules=RULES[:1])
        key, version_id = one.put(b"b")
        one.configure(rules=RULES)
        one.run(commands.UpdateAttributes, key=key, version_id=version_id, tags=(("t", "1"),))
        await settle((one, two))
