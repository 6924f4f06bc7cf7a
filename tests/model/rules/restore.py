"""The restore window and point-in-time restore. Every restore follows its own dry run."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from tests.model.clock import DAY, HOUR, SECOND, iso_time, now_ms, parse_time
from tests.model.invariants import DRY_RUN, NO_LOSS, READ_BACK, SAME_RULES, require, require_equal
from tests.model.machine import Machine, actors, pick, picks, step
from tests.model.reference import ENABLED, NULL, UNSET, Change, Version, upload_actions

windows = st.sampled_from([30 * DAY, 0, 36 * HOUR])


def content(version):
    """Return what a restore promises to bring back."""
    return version and (version.body, version.tag, version.storage_class)


def summary(run):
    """Return the part of a result that a dry run must predict."""
    if "state" not in run:
        return run["code"]
    changes = sorted((one["key"], one["action"]) for one in run["changes"])
    return run["state"], changes, sorted((one["key"], one["code"]) for one in run["failures"])


def require_restored(target, after):
    """All states are dictionaries of current versions by key."""
    for key in {*target, *after}:
        found, wanted = after.get(key), target.get(key)
        require(content(found) == content(wanted), READ_BACK, f"{key} is {found}, not {wanted}")


def require_copies_before_deletes(before, target, after):
    missing = {one.body for one in target.values()} - {one.body for one in after.values()}
    for key in before.keys() - after.keys():
        finding = f"the restore deleted {before[key]} without copying its content back"
        require(before[key].body not in missing, NO_LOSS, finding)


class Restore(Machine):
    def __init__(self, campaign):
        super().__init__(campaign)
        self.window_ms = 0
        self._covered_from = 0
        self._moments = []
        """A time after each step, and the current versions then."""

    def compare(self):
        super().compare()
        self.clock.advance(SECOND)
        self._moments.append((now_ms() - SECOND // 2, list(self.bucket.visible())))

    def covered_from(self):
        return max(self._covered_from, now_ms() - self.window_ms)

    def retired(self):
        """Return the versions that the window holds."""
        start = self.covered_from()
        return [version for at, version in self.bucket.removed if self.window_ms and at > start]

    def recoverable(self):
        """Return the versions that a restore can bring back."""
        return self.bucket.objects() + self.retired()

    @initialize(length_ms=windows)
    def start_with_window(self, length_ms):
        if length_ms:
            self.set_window(length_ms)

    @step(at_most=3, length_ms=windows)
    def set_window(self, length_ms):
        """The server may refuse a new window until it has deleted the contents of the last one."""
        self._covered_from = self.covered_from()
        request = {"bucket": self.bucket.name, "seconds": length_ms // SECOND}
        response = self.root.admin("PUT", "restore-window", **request)
        if response.status == 409:
            self.store.run_lifecycle()
            response = self.root.admin("PUT", "restore-window", **request)
        require(response.ok, SAME_RULES, f"setting the window returns {response}")
        self.window_ms = length_ms

    @precondition(lambda self: self.steps["set_window"] and self.bucket.removed)
    @step(at_most=2)
    def measure_window(self):
        self.store.run_lifecycle()
        held = self.root.admin("GET", "restore-window", bucket=self.bucket.name).json()["bytes"]
        expected = sum(version.size for version in self.retired())
        require(
            held == expected,
            NO_LOSS if held < expected else READ_BACK,
            f"the window holds {held} bytes, not {expected}",
        )

    @precondition(
        lambda self: self._moments and (self.window_ms or self.bucket.versioning != UNSET)
    )
    @step(
        at_most=4,
        actor=actors,
        position=picks,
        prefix=st.sampled_from(["", "", "docs/"]),
        allow_incomplete=st.booleans(),
        is_one_key=st.sampled_from([False, False, True]),
    )
    def restore(self, actor, position, prefix, allow_incomplete, is_one_key=False):
        at, then = pick(self._moments[::-1], position)
        is_covered = self.window_ms and at >= self.covered_from()
        request = {"at": iso_time(at), "prefix": prefix, "allow_incomplete": allow_incomplete}
        if is_one_key and then:
            request |= {"prefix": "", "key": pick(list(then), position).key}
        self.check_restore(actor, then, is_covered, **request)

    @precondition(lambda self: self._deleted())
    @step(at_most=2)
    def list_deleted(self):
        """The listing must have each deletion that the window or a version covers, and no key that exists."""
        page = self.root.admin("GET", "deleted-keys", bucket=self.bucket.name).json()
        listed = {one["key"]: one for one in page["keys"]}
        existing = [key for key in listed if self.bucket.current(key)]
        require(not existing, READ_BACK, f"{existing} exist, but are listed as deleted")
        for key, (seen_at, version) in self._deleted().items():
            is_covered = self.window_ms and seen_at >= self.covered_from()
            is_versioned = version.id != NULL and version in self.bucket.objects()
            if is_covered or is_versioned:
                one = listed.get(key)
                finding = f"{version} existed at {iso_time(seen_at)}, but is listed as {one}"
                require(one, NO_LOSS, finding)
                if is_covered:
                    is_right = parse_time(one["at"]) >= seen_at and not one["allow_incomplete"]
                    require(is_right, READ_BACK, finding)

    def _deleted(self):
        """Return the last time and version with which each key was seen that no longer exists."""
        seen = {one.key: (at, one) for at, versions in self._moments for one in versions}
        return {key: last for key, last in seen.items() if not self.bucket.current(key)}

    def check_restore(self, actor, then, is_covered, **request):
        """`then` has the versions to restore. `is_covered` means that the store keeps all that the restore needs or replaces."""
        prefix, key = request["prefix"], request.get("key")

        def covers(one):
            return one.key == key if key else one.key.startswith(prefix)

        target = {one.key: self.last_state(one) for one in then if covers(one)}
        before = {one.key: one for one in self.bucket.visible() if covers(one)}
        must_succeed = is_covered and self._is_permitted(actor, before, target)

        dry_run = self.run_restore(actor, dry_run=True, **request)
        require_equal(self.bucket.versions(), self.observe())
        run = self.run_restore(actor, **request)
        finding = f"the dry run reports {dry_run}, the restore {run}"
        require(summary(dry_run) == summary(run), DRY_RUN, finding)
        changed = {one["key"] for one in run.get("changes", ())}
        require(not key or changed <= {key}, NO_LOSS, f"a restore of {key} changes {changed}")
        self._follow_restore(actor, run.get("changes", ()))

        after = {one.key: one for one in self.bucket.visible() if covers(one)}
        is_success = run.get("state") == "done" and not run["failures"]
        self.campaign.outcomes["restore", is_success] += 1
        finding = f"ordinary requests could do this, but the restore reports {run}"
        require(is_success or not must_succeed, SAME_RULES, finding)
        if is_success and run["exact"]:
            require_restored(target, after)
        if is_covered:
            require_copies_before_deletes(before, target, after)

    def run_restore(self, actor, **request):
        """Return the ended restore, or the error that rejected it."""
        run = (
            self.clients[actor].admin("POST", "restores", bucket=self.bucket.name, **request).json()
        )

        def result():
            found = self.root.admin("GET", f"restores/{run['id']}", bucket=self.bucket.name).json()
            return found["state"] != "running" and found

        return self.store.wait_until(result, "the restore ends") if "id" in run else run

    def last_state(self, version):
        """A restore does not undo changes to the attributes of a version."""
        known = [*self.bucket.versions(), *(one for _, one in self.bucket.removed)]
        return next(
            one for one in known if (one.name, one.modified) == (version.name, version.modified)
        )

    def _restoring(self, actor, key, source):
        """Return the ordinary request that brings back a version, or deletes the key if there is none."""
        old = self.bucket.replaced_by_write(key)
        if source is None:
            return Change(actor, key, frozenset({"DeleteObject"}), old=old)
        copy = replace(source, retention=None, has_hold=False)
        return Change(actor, key, upload_actions(copy), self.with_defaults(copy), old, source)

    def _is_permitted(self, actor, before, target):
        """Return whether no subject objects to any part of a restore, or to all its bytes at once."""
        changes = [
            self._restoring(actor, key, target.get(key))
            for key in {*before, *target}
            if before.get(key) is not target.get(key)
        ]
        total = Version("", b"".join(one.body for one in target.values()))
        changes.append(Change("", "", frozenset({"PutObject"}), total))
        return not any(any(self.objections(change)) for change in changes)

    def _follow_restore(self, actor, reported):
        """Apply the reported changes to the model, deletes first, after checking that each was allowed."""
        self.store.run_lifecycle()
        newest = {version.key: version for version in reversed(self.observe())}
        sources, start = self.recoverable(), len(self.bucket.removed)
        for entry in sorted(reported, key=lambda one: one["action"]):
            key, source = entry["key"], None
            found = newest.get(key, Version(key))
            if entry["action"] == "restore":
                matches = [
                    one for one in sources if one.key == key and content(one) == content(found)
                ]
                require(
                    matches,
                    READ_BACK,
                    f"the restore produced {found}, which the bucket, its window and its snapshots did not hold",
                )
                source = min(
                    matches,
                    key=lambda one: (one.encryption != found.encryption, bool(one.encryption)),
                )
            change = self._restoring(actor, key, source)
            change = replace(change, is_conditional=self.bucket.current(key) is None)
            denials = [
                one.reason
                for one in self.objections(change)
                if one.is_binding and "quota" not in one.reason
            ]
            require(not denials, SAME_RULES, f"the restore made {change} although {denials}")
            version_id = found.id if self.bucket.versioning == ENABLED else NULL
            if source:
                self.bucket.add(replace(change.new, id=version_id, modified=now_ms()))
            else:
                self.bucket.delete_key(key, version_id)
        kept = {version.body for version in self.recoverable()}
        for _, version in self.bucket.removed[start:]:
            require(
                version.is_marker or version.body in kept,
                NO_LOSS,
                f"the restore destroyed the last copy of {version}",
            )
