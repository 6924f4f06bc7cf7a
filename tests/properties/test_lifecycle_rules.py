"""The lifecycle evaluator and forecast against a naive model that applies every rule to every version once a day (s3 rule 6.6).

`OBJSTORE_LIFECYCLE_CASES` sets the number of seeded cases.
"""

from __future__ import annotations

import os
from collections import Counter
from datetime import UTC, datetime, timedelta
from random import Random

import msgspec
from msgspec.structs import replace

from objstore.model.instant import MS_PER_DAY as DAY
from objstore.model.lifecycle.actions import CLASS_ORDER, Action, Due, rules_for
from objstore.model.lifecycle.forecast import KeyForecast, KeySummary, Period
from objstore.model.lifecycle.index import group_of
from objstore.model.lifecycle.rules import (
    LIFECYCLE_CODEC,
    Expiration,
    Filter,
    Lifecycle,
    MinimumSize,
    NoncurrentAction,
    Rule,
    Transition,
)
from objstore.model.object_lock import ObjectLock, Retention, RetentionMode, is_protected
from objstore.model.objects import ObjectVersion, Upload, Versioning

CASES = int(os.environ.get("OBJSTORE_LIFECYCLE_CASES", "600"))
TODAY = 20_000 * DAY
START, END = TODAY + DAY // 2, TODAY + 14 * DAY
TAGS = (("a", "1"), ("b", "2"), ("a", "2"))
SIZES = (0, 100, 101, 128 * 1024 - 1, 128 * 1024)
PREFIXES = (None, "", "a", "a/", "a/b", "a/a", "b", "é")


def random_rule(rng, rule_id):
    def sometimes(chance, value, otherwise=None):
        return value if rng.random() < chance else otherwise

    def when():
        return sometimes(
            0.8, {"days": rng.randint(1, 6)}, {"date": TODAY + rng.randint(-3, 9) * DAY}
        )

    def noncurrent(target=""):
        retained = sometimes(0.4, rng.randint(1, 3))
        return NoncurrentAction(
            sometimes(0.7 if retained else 1, rng.randint(1, 5)), retained, target
        )

    wanted = Filter(
        prefix=rng.choice(PREFIXES),
        tags=sometimes(0.3, tuple(rng.sample(TAGS[:2], rng.randint(1, 2))), ()),
        larger_than=sometimes(0.15, 100),
        smaller_than=sometimes(0.15, rng.choice(SIZES)),
    )
    markers = Expiration(removes_lone_markers=rng.random() < 0.8)
    return Rule(
        rule_id,
        rng.random() < 0.9,
        wanted,
        sometimes(0.5, sometimes(0.7, Expiration(**when()), markers)),
        sometimes(0.4, (Transition(rng.choice(CLASS_ORDER[1:]), **when()),), ()),
        sometimes(0.6, noncurrent()),
        sometimes(0.3, (noncurrent(rng.choice(CLASS_ORDER[1:])),), ()),
    )


def random_versions(rng, key, versioning):
    """Return the versions of a key, newest first."""
    count = 1 if versioning is Versioning.UNSET else rng.randint(1, 7)
    null = 0 if versioning is Versioning.UNSET else rng.randint(0, count + 1)
    times = sorted(rng.sample(range(START - 6 * DAY, START, DAY // 4), count), reverse=True)
    versions = []
    for index, created in enumerate(times):
        version = ObjectVersion(key, "null" if index == null else f"v{index}", created, "owner")
        if versioning is not Versioning.UNSET and rng.random() < 0.25:
            versions.append(replace(version, is_delete_marker=True))
            continue
        retention = Retention(RetentionMode.GOVERNANCE, TODAY + rng.randint(-2, 18) * DAY)
        locks = (ObjectLock(retention), ObjectLock(retention, False), ObjectLock(None, True))
        is_locked = versioning is Versioning.ENABLED and rng.random() < 0.2
        versions.append(
            replace(
                version,
                size=rng.choice(SIZES),
                tags=tuple(dict(rng.sample(TAGS, rng.randint(0, 3))).items()),
                storage_class=rng.choice(("STANDARD", rng.choice(CLASS_ORDER))),
                lock=rng.choice(locks) if is_locked else None,
            )
        )
    return versions


class NaiveBucket:
    """One key of a bucket. A pass decides on all versions at once, from the state before the pass."""

    def __init__(self, lifecycle, versioning, versions):
        self.lifecycle, self.versioning, self.versions = lifecycle, versioning, list(versions)
        self.log = []

    def rules(self, version):
        return [
            rule
            for rule in self.lifecycle.rules
            if rule.is_enabled
            and version.key.decode().startswith(rule.filter.prefix or "")
            and set(rule.filter.tags) <= set(version.tags)
            and (rule.filter.larger_than is None or version.size > rule.filter.larger_than)
            and (rule.filter.smaller_than is None or version.size < rule.filter.smaller_than)
        ]

    @staticmethod
    def is_due(step, start, now):
        if step.days is None:
            return (getattr(step, "date", None) or 0) <= now
        start_day, today = (datetime.fromtimestamp(ms / 1000, UTC).date() for ms in (start, now))
        return today > start_day + timedelta(days=step.days)

    def target(self, version, steps):
        allowed = [
            step.storage_class
            for rule, step in steps
            if version.size >= 128 * 1024
            or (rule.filter.larger_than, rule.filter.smaller_than) != (None, None)
            or (
                self.lifecycle.minimum_size is MinimumSize.VARIES
                and step.storage_class in {"GLACIER", "DEEP_ARCHIVE"}
            )
        ]
        coldest = max([version.storage_class, *allowed], key=CLASS_ORDER.index)
        return "" if version.is_delete_marker or coldest == version.storage_class else coldest

    def decide(self, index, now):
        """Return whether the version is deleted or expires, and its new storage class."""
        version = self.versions[index]
        rules = self.rules(version)
        if index:
            since = self.versions[index - 1].last_modified
            steps = [
                (rule, step)
                for rule in rules
                for step in rule.noncurrent_actions
                if index - 1 >= (step.retained or 0) and self.is_due(step, since, now)
            ]
            ends = any(not step.storage_class for _, step in steps)
            moves = [(rule, step) for rule, step in steps if step.storage_class]
            return ends and not is_protected(version.lock, now), self.target(version, moves)
        created = version.last_modified
        due = [
            r.expiration for r in rules if r.expiration and self.is_due(r.expiration, created, now)
        ]
        if version.is_delete_marker:
            return len(self.versions) == 1 and any(
                s.removes_lone_markers is not False for s in due
            ), ""
        moves = [
            (r, step) for r in rules for step in r.transitions if self.is_due(step, created, now)
        ]
        return any(step.removes_lone_markers is None for step in due), self.target(version, moves)

    def run_pass(self, now):
        kept, marker = [], None
        for index, version in enumerate(self.versions):
            ends, target = self.decide(index, now)
            effect = self.effect(index, version) if ends else ""
            if target and effect in {"", "add_delete_marker"}:
                self.log.append((now // DAY, "transition", version.version_id, target))
            if not effect and marker and marker.version_id == version.version_id:
                effect = "delete_noncurrent"
            if effect:
                self.log.append((now // DAY, effect, version.version_id, ""))
            if effect in {"", "add_delete_marker"}:
                kept.append(replace(version, storage_class=target or version.storage_class))
            if effect in {"add_delete_marker", "delete_current"} and self.versioning.value:
                marker_id = "new" if self.versioning is Versioning.ENABLED else "null"
                marker = ObjectVersion(version.key, marker_id, now, "owner", True)
        self.versions = [marker, *kept] if marker else kept

    def effect(self, index, version):
        if index:
            return "delete_noncurrent"
        if version.is_delete_marker:
            return "remove_delete_marker"
        is_replaced = self.versioning is not Versioning.ENABLED and version.version_id == "null"
        return "delete_current" if is_replaced else "add_delete_marker"

    def run(self):
        for day in (START, *range(TODAY + DAY, END + 1, DAY)):
            for now in range(day, day + 4):
                logged = len(self.log)
                self.run_pass(now)
                if len(self.log) == logged:
                    break
        return self.log


def forecast(lifecycle, versioning, versions):
    rules = rules_for(lifecycle, versions[0].key)
    if rules is None:
        return []
    events, summary = [], KeySummary(versions[0].key)
    for version in [*versions, None]:
        resumed = msgspec.msgpack.decode(msgspec.msgpack.encode(summary), type=KeySummary)
        key = KeyForecast(rules, versioning, Period(START, END + 1000), resumed)
        events += key.finish() if version is None else key.add(version)
        summary = key.summary
    return events


def test_the_forecast_equals_a_day_by_day_simulation():
    seen = Counter()
    for seed in range(CASES):
        rng = Random(seed)
        rules = tuple(random_rule(rng, f"r{n}") for n in range(rng.choice((1, 2, 4, 7, 25))))
        lifecycle = Lifecycle(rules, rng.choice(list(MinimumSize)))
        versioning = rng.choice([*Versioning, Versioning.ENABLED])
        versions = random_versions(
            rng, rng.choice(("a/b/c", "a/c", "b", "éa")).encode(), versioning
        )
        naive = NaiveBucket(lifecycle, versioning, versions)
        new_id = "new" if versioning is Versioning.ENABLED else "null"
        events = forecast(lifecycle, versioning, versions)
        predicted = [
            (event.at // DAY, event.effect, event.version_id or new_id, event.storage_class)
            for event in events
            if event.effect != "locked"
        ]
        assert sorted(predicted) == sorted(naive.run()), f"seed {seed}"
        protected = {v.version_id for v in naive.versions if is_protected(v.lock, END)}
        assert {e.version_id for e in events if e.effect == "locked"} <= protected, f"seed {seed}"
        seen.update(event.effect for event in events)
    assert len(seen) == 6, seen


def test_the_prefix_index_finds_exactly_the_matching_rules():
    rng = Random(1)

    def word(longest):
        return "".join(rng.choices("ab/", k=rng.randint(0, longest)))

    for _ in range(30):
        rules = tuple(
            Rule(str(n), filter=Filter(prefix=word(5))) for n in range(rng.randint(1, 60))
        )
        lifecycle = Lifecycle(rules)
        for key in (word(7) for _ in range(30)):
            group = group_of(lifecycle, key.encode())
            found = [] if group is None else [rule.rule_id for rule in group.rules()]
            assert sorted(found) == sorted(
                r.rule_id for r in rules if key.startswith(r.filter.prefix)
            )
        assert LIFECYCLE_CODEC.decode(LIFECYCLE_CODEC.encode(lifecycle)) == lifecycle


def test_only_the_earliest_of_many_overlapping_rules_is_evaluated():
    rules = [
        Rule(str(n), True, Filter(larger_than=n), Expiration(days=1000 - n)) for n in range(1000)
    ]
    group = group_of(Lifecycle(tuple(rules)), b"k")
    for size in (500, 1, 2, 5000, 500):
        assert group.matching(size, TAGS) == (rules[min(size, 1000) - 1],)
    assert group.matching(0, ()) == ()


def test_the_example_of_aws_rounds_up_to_midnight_and_a_short_day_does_not():
    created, due = (
        int(datetime(2014, 1, *parts, tzinfo=UTC).timestamp()) * 1000
        for parts in ((15, 10, 30), (19,))
    )
    later = Rule("later", expiration=Expiration(days=4), abort_upload_days=4)
    rules = (later, Rule("sooner", expiration=Expiration(days=3), abort_upload_days=3))
    version, upload = (
        ObjectVersion(b"k", "null", created, "o"),
        Upload("u", b"k", created, "o", "o"),
    )
    assert rules_for(Lifecycle(rules), b"k").expiration(version) == Due(
        due, Action.EXPIRE, "sooner"
    )
    assert rules_for(Lifecycle(rules), b"k").upload(upload) == Due(
        due, Action.ABORT_UPLOAD, "sooner"
    )
    assert rules_for(Lifecycle(rules, day_ms=10), b"k").upload(upload).at == created + 30
