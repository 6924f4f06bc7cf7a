"""Object lock: default retention, retention and legal holds of versions, and the governance bypass."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from tests.model.client import ROOT
from tests.model.clock import DAY, HOUR, iso_time, now_ms
from tests.model.entry_points import put_object
from tests.model.machine import actors, deletes, has_objects, keys, pick, picks, step, uploads
from tests.model.reference import COMPLIANCE, ENABLED, GOVERNANCE, Change, Objection, Retention
from tests.model.rules.objects import Objects

BYPASS = "BypassGovernanceRetention"
periods = st.sampled_from(
    [None, (GOVERNANCE, 1), (COMPLIANCE, 1), (GOVERNANCE, 4), (COMPLIANCE, 4)]
)
"""A mode and a number of days."""


def retention_for(period, start):
    return period and Retention(period[0], start - start % HOUR + period[1] * DAY)


def requested_retention(period):
    """It ends in the evening, so that it is never close to a default retention."""
    return retention_for(period, now_ms() + 12 * HOUR)


def weakens(old, new):
    """Return whether a change destroys a version under retention, or does more to its retention than extend it."""
    kept = new and new.retention
    return bool(old.active_mode) and not (
        kept and kept.mode == old.active_mode and kept.until >= old.retention.until
    )


def has_lockable_objects(machine):
    return machine.has_lock and has_objects(machine)


class Locks(Objects):
    default_period = None

    def objections(self, change):
        yield from super().objections(change)
        old = change.old
        if old is None:
            return
        if old.has_hold and not change.is_update:
            yield Objection("the version has a legal hold")
        is_bypassed = old.active_mode == GOVERNANCE and BYPASS in change.actions
        if weakens(old, change.new if change.is_update else None) and not is_bypassed:
            yield Objection(f"the version has a {old.active_mode} retention")

    def with_defaults(self, version):
        retention = version.retention or retention_for(self.default_period, now_ms())
        return replace(super().with_defaults(version), retention=retention)

    @initialize(
        is_wanted=st.sampled_from([False, False, True]), period=periods, has_hold=st.booleans()
    )
    def start_with_lock(self, is_wanted, period, has_hold):
        if is_wanted:
            self.set_versioning(ENABLED)
            self.set_default_retention(period)
            self.put_locked(ROOT, put_object, "docs/a", None, has_hold)

    @precondition(lambda self: self.bucket.versioning == ENABLED)
    @step(at_most=2, period=periods)
    def set_default_retention(self, period):
        default = "<Rule><DefaultRetention><Mode>{}</Mode><Days>{}</Days></DefaultRetention></Rule>"
        content = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>" + (
            default.format(*period) if period else ""
        )
        self.configure(
            "object-lock", f"<ObjectLockConfiguration>{content}</ObjectLockConfiguration>"
        )
        self.has_lock, self.default_period = True, period

    @precondition(lambda self: self.has_lock)
    @step(actor=actors, entry=uploads, key=keys, period=periods, has_hold=st.booleans())
    def put_locked(self, actor, entry, key, period, has_hold):
        version = self.new_object(
            key, 100, retention=requested_retention(period), has_hold=has_hold
        )
        self.upload(actor, entry, version)

    @precondition(has_lockable_objects)
    @step(actor=actors, position=picks, period=periods, bypass=st.booleans())
    def set_retention(self, actor, position, period, bypass):
        old, retention = pick(self.bucket.objects(), position), requested_retention(period)
        new = replace(old, retention=retention)
        bypass &= old.active_mode == GOVERNANCE and weakens(old, new)
        content = (
            retention
            and f"<Mode>{retention.mode}</Mode><RetainUntilDate>{iso_time(retention.until)}</RetainUntilDate>"
        )
        change = Change(
            actor, old.key, frozenset({"PutObjectRetention", *[BYPASS] * bypass}), new, old
        )
        self.update(change, "retention", f"<Retention>{content or ''}</Retention>")

    @precondition(has_lockable_objects)
    @step(actor=actors, position=picks)
    def toggle_legal_hold(self, actor, position):
        old = pick(self.bucket.objects(), position)
        change = Change(
            actor,
            old.key,
            frozenset({"PutObjectLegalHold"}),
            replace(old, has_hold=not old.has_hold),
            old,
        )
        self.update(
            change,
            "legal-hold",
            f"<LegalHold><Status>{'OFF' if old.has_hold else 'ON'}</Status></LegalHold>",
        )

    @precondition(
        lambda self: self.has_lock and any(one.active_mode for one in self.bucket.objects())
    )
    @step(actor=actors, entry=deletes, position=picks)
    def delete_with_bypass(self, actor, entry, position):
        retained = [version for version in self.bucket.objects() if version.active_mode]
        self.delete_version(actor, entry, pick(retained, position), bypass=True)
