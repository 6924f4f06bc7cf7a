"""Lifecycle rules and the passing of days. The model accepts an action of the server only if a rule allows it."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from hypothesis import strategies as st
from hypothesis.stateful import initialize

from tests.model.clock import DAY, iso_time, now_ms
from tests.model.invariants import DRY_RUN, require
from tests.model.machine import Machine, step
from tests.model.reference import ENABLED, NULL

EXPIRE = "<Expiration><Days>{}</Days></Expiration>"
EXPIRE_NONCURRENT = (
    "<NoncurrentVersionExpiration><NoncurrentDays>{}</NoncurrentDays></NoncurrentVersionExpiration>"
)
REMOVE_MARKER = (
    "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
)
TRANSITION = (
    "<Transition><Days>{}</Days><StorageClass>REDUCED_REDUNDANCY</StorageClass></Transition>"
)


class Rule(NamedTuple):
    action: str
    days: int
    prefix: str = ""
    tag: str = ""

    def is_due(self, action, version, since):
        """Days end at midnight UTC."""
        matches = version.key.startswith(self.prefix) and self.tag in {"", version.tag}
        return (
            action == self.action
            and matches
            and (not self.days or now_ms() // DAY > since // DAY + self.days)
        )

    def document(self):
        condition = f"<Prefix>{self.prefix}</Prefix>"
        if self.tag:
            condition = f"<Tag><Key>keep</Key><Value>{self.tag}</Value></Tag>"
        if self.action == TRANSITION:  # Small objects move only under a size condition.
            condition = "<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan>"
        return (
            f"<Filter>{condition}</Filter><Status>Enabled</Status>{self.action.format(self.days)}"
        )


RULES = {
    "expire all": Rule(EXPIRE, 1),
    "expire logs": Rule(EXPIRE, 2, prefix="logs/"),
    "expire tagged": Rule(EXPIRE, 1, tag="no"),
    "expire noncurrent": Rule(EXPIRE_NONCURRENT, 1),
    "expire noncurrent docs": Rule(EXPIRE_NONCURRENT, 2, prefix="docs/"),
    "remove markers": Rule(REMOVE_MARKER, 0),
    "transition": Rule(TRANSITION, 1),
}
rule_names = st.lists(st.sampled_from(list(RULES)), min_size=1, max_size=3, unique=True)


def predicted_deletions(preview):
    """Return the names of the versions that a dry run reports as permanently deleted, without delete markers."""
    results = [
        one
        for one in preview["results"]
        if one["action"] in {"delete_current", "delete_noncurrent"}
    ]
    return {
        (one["key"], one["version_id"])
        for result in results
        for one in result["samples"]
        if one["size"]
    }


class Lifecycle(Machine):
    lifecycle = ()

    def settle(self):
        if not self.lifecycle:
            return super().settle()
        self.store.run_lifecycle()
        found = super().settle()
        for key in list(self.bucket.histories):
            self._follow_actions(key, [version for version in found if version.key == key])
        return found

    @initialize(names=st.none() | rule_names)
    def start_with_lifecycle(self, names):
        if names:
            self.set_lifecycle(names)

    @step(at_most=2, names=rule_names)
    def set_lifecycle(self, names):
        rules = "".join(f"<Rule><ID>{name}</ID>{RULES[name].document()}</Rule>" for name in names)
        self.configure("lifecycle", f"<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
        self.lifecycle = [RULES[name] for name in names]

    @step(at_most=4, days=st.integers(1, 4))
    def pass_days(self, days):
        if not self.lifecycle:
            self.clock.advance(days * DAY)
            self.store.run_lifecycle()
            return
        at = iso_time(now_ms() + days * DAY)
        preview = self.root.admin(
            "POST", "lifecycle-preview", bucket=self.bucket.name, at=at, samples=1000
        )
        before = self.bucket.objects()
        for _ in range(days):
            self.clock.advance(DAY)
            self.settle()
        self.require_predicted(preview.json(), before)

    def require_predicted(self, preview, before):
        left = {version.name for version in self.bucket.objects()}
        deleted = {version.name for version in before} - left
        finding = f"lifecycle deleted {deleted or 'nothing'} after this preview: {preview}"
        require(deleted == predicted_deletions(preview), DRY_RUN, finding)

    def _is_due(self, action, version, since):
        return any(rule.is_due(action, version, since) for rule in self.lifecycle)

    def _follow_actions(self, key, found):
        """Apply to the model each action that the server has carried out and was allowed to."""
        bucket, history = self.bucket, self.bucket.histories[key]
        stored = {(version.id, version.body): version for version in found}
        current = bucket.current(key)
        if current and self._is_due(TRANSITION, current, current.modified):
            moved = replace(current, storage_class="REDUCED_REDUNDANCY")
            if stored.get((current.id, current.body)) == moved:
                bucket.update(moved)
        for successor, version in list(pairwise(history)):
            is_allowed = (
                self._is_due(EXPIRE_NONCURRENT, version, successor.modified)
                and not version.is_locked
            )
            if is_allowed and (version.id, version.body) not in stored:
                bucket.remove(version)
        if (
            current
            and self._is_due(EXPIRE, current, current.modified)
            and (not found or found[0].is_marker)
        ):
            bucket.delete_key(key, found[0].id if found and bucket.versioning == ENABLED else NULL)
        if not found and len(history) == 1 and history[0].is_marker:
            marker = history[0]
            if any(self._is_due(one, marker, marker.modified) for one in (REMOVE_MARKER, EXPIRE)):
                bucket.remove(marker)
