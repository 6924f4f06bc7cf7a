"""The quota of the bucket, and the limits of keys, headers and tags."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from objstore.model.charges import REWRITES_MAX
from tests.model.client import ROOT
from tests.model.entry_points import UPLOADS, delete_object
from tests.model.invariants import READ_BACK, SAME_RULES, require
from tests.model.machine import Machine, actors, entry_points, pick, picks, step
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
    shared_bytes = 0
    """What the server subtracts for renamed and restored versions. Only those raise it, and `compare` bounds it."""
    _is_rename = False

    def used_bytes(self):
        return sum(version.size for version in self.bucket.versions()) - self.shared_bytes

    def freed_bytes(self, version):
        return version.size

    def objections(self, change):
        """A write that fits only after it has replaced a version may be rejected, because both exist for a moment."""
        yield from super().objections(change)
        if self.quota_bytes is None or "PutObject" not in change.actions:
            return
        excess = self.used_bytes() + change.new.size - self.quota_bytes
        if excess <= 0:
            return
        if not self._repeats_source(change):
            freed = self.freed_bytes(change.old) if change.old else 0
            yield Objection("it exceeds the quota", is_binding=min(excess, change.new.size) > freed)
        elif not self._is_free(change.source, change.new):
            yield Objection("the quota may count it again", is_binding=False)

    def judge(self, change, entry, response, *more):
        self._is_rename = entry == "rename"
        is_accepted = super().judge(change, entry, response, *more)
        before, self.shared_bytes = self.shared_bytes, self._reported("SharedBytes")[0]
        is_in_full = self.shared_bytes <= before or self._repeats_source(change)
        require(is_in_full, SAME_RULES, f"the quota does not count {change} in full")
        self._is_rename = False
        return is_accepted

    def compare(self):
        super().compare()
        used, self.shared_bytes = self._reported("UsedBytes", "SharedBytes")
        distinct = sum(map(len, {version.body for version in self._counted()}))
        finding = f"the quota counts {used} bytes, the model {self.used_bytes()}, of which {distinct} are distinct"
        require(distinct <= used == self.used_bytes(), READ_BACK, finding)

    def _reported(self, *names):
        response = self.root.s3("GET", f"/{self.bucket.name}", quota="")
        return [int(response.element(name) or 0) for name in names]

    def _counted(self):
        return self.bucket.objects() + getattr(self, "kept", list)()

    def _repeats_source(self, change):
        return change.source is not None and (self._is_rename or change.source.key == change.key)

    def _is_free(self, source, copy):
        """Return whether a rename or a restore certainly needs no quota, whether or not its data is linked."""
        holders = sum(version.body == source.body for version in self._counted())
        return holders < REWRITES_MAX and copy.encryption == source.encryption

    @precondition(lambda self: hasattr(self, "snapshots") and any(self.bucket.visible()))
    @step(at_most=1, position=picks)
    def restore_full_bucket(self, position):
        """Fill the quota, delete an object, and restore it from a snapshot."""
        self.take_snapshot(ROOT)
        self.set_quota(0)
        versions, used = list(self.bucket.visible()), self.used_bytes()
        if not versions:
            return
        self.delete_key(ROOT, delete_object, pick(versions, position).key)
        is_free = all(self._is_free(one, self.with_defaults(one)) for one in versions)
        self.restore_snapshot(ROOT, len(self.snapshots) - 1, "")
        runs = self.root.admin("GET", "restores", bucket=self.bucket.name).json()["restores"]
        is_counted_once = "quota" not in str(runs[:1]).lower() and self.used_bytes() <= used
        finding = f"a restore needs quota for bytes that are counted already: {runs[:1]}"
        require(is_counted_once or not is_free, SAME_RULES, finding)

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
        entry=entry_points(UPLOADS + MERGED_UPLOADS),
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
