"""The quota of the bucket, and the limits of keys, headers and tags."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import initialize

from tests.model.entry_points import UPLOADS
from tests.model.invariants import SAME_RULES, require
from tests.model.machine import Machine, actors, step
from tests.model.reference import Objection
from tests.model.rules.merge import MERGED_UPLOADS, merge_headers

EXCESSES = {
    "key": ("k" * 1025, {}),
    "header": ("docs/a", {"cache-control": "x" * 9000}),
    "metadata": ("docs/a", {"x-amz-meta-note": "x" * 2100}),
    "tag": ("docs/a", {"x-amz-tagging": "keep=" + "x" * 257}),
}
"""The key and the headers of uploads that exceed one limit each."""
headrooms = st.sampled_from([0, 250, 4000, 10_000])


class Limits(Machine):
    quota_bytes = None

    def used_bytes(self):
        return sum(version.size for version in self.bucket.versions())

    def freed_bytes(self, version):
        return version.size

    def objections(self, change):
        """A write that fits only after it has replaced a version may be rejected, because both exist for a moment."""
        yield from super().objections(change)
        if (
            self.quota_bytes is not None
            and "PutObject" in change.actions
            and not change.frees_source
        ):
            excess = self.used_bytes() + change.new.size - self.quota_bytes
            freed = self.freed_bytes(change.old) if change.old else 0
            if excess > 0:
                yield Objection(
                    "it exceeds the quota", is_binding=min(excess, change.new.size) > freed
                )

    @initialize(is_wanted=st.sampled_from([False, False, True]), headroom=headrooms)
    def start_with_quota(self, is_wanted, headroom):
        if is_wanted:
            self.set_quota(headroom + 4000)

    @step(at_most=2, headroom=st.none() | headrooms)
    def set_quota(self, headroom):
        self.quota_bytes = None if headroom is None else self.used_bytes() + headroom + 1
        limit = f"<Bytes>{self.quota_bytes}</Bytes>" if self.quota_bytes else ""
        self.configure("quota", f"<QuotaConfiguration>{limit}</QuotaConfiguration>")

    @step(
        at_most=1,
        actor=actors,
        entry=st.sampled_from(UPLOADS + MERGED_UPLOADS),
        limit=st.sampled_from(list(EXCESSES)),
    )
    def exceed_limit(self, actor, entry, limit):
        key, headers = EXCESSES[limit]
        if entry in MERGED_UPLOADS:
            headers = headers | merge_headers(self.new_object(key, 0))
        response = entry(self.clients[actor], self.bucket.name, key, headers, b"")
        require(
            400 <= response.status < 500,
            SAME_RULES,
            f"{entry.__name__} returns {response} for an oversized {limit}",
        )
