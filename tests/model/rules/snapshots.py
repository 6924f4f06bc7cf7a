"""Bucket snapshots: they never change, show no more than a reader may read today, count toward the quota, and can be restored."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import NamedTuple

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from tests.model.client import ROOT, USER, Client
from tests.model.invariants import NO_LOSS, READ_BACK, SAME_RULES, require
from tests.model.machine import actors, pick, picks, step
from tests.model.reference import SUSPENDED, Version
from tests.model.rules.limits import Limits
from tests.model.rules.restore import Restore
from tests.model.wire import Listed, list_versions, read_bucket

SELECTOR = "x-tigris-snapshot-version"


class Snapshot(NamedTuple):
    versions: list[Version]
    listing: list[Listed]
    """Of the same versions, from the live bucket."""


class SnapshotClient(NamedTuple):
    """Sends the requests of a client to a snapshot."""

    client: Client
    snapshot: str

    def s3(self, method, path, headers=(), **query):
        return self.client.s3(method, path, {**dict(headers), SELECTOR: self.snapshot}, **query)


def identity(version):
    """Lifecycle and tags can change the other attributes in place."""
    return version.name, version.modified, version.body


def frozen(version):
    return version.name, version.body, version.storage_class


def has_snapshots(machine):
    return machine.snapshots


class Snapshots(Restore, Limits):
    def __init__(self, campaign):
        super().__init__(campaign)
        self.snapshots: dict[str, Snapshot] = {}
        self._undone_prefixes: dict[str, str] = {}
        """Without a prefix, restoring an undo snapshot changes only the prefix of the restore that took it."""

    def kept(self):
        """Return the versions that have left the bucket, once for each snapshot that has them."""
        live = set(map(identity, self.bucket.objects()))
        return [
            self.last_state(version) for version in self._held() if identity(version) not in live
        ]

    def recoverable(self):
        return super().recoverable() + [self.last_state(one) for one in self._held()]

    def last_state(self, version):
        """A snapshot keeps the storage class."""
        found = super().last_state(version)
        if found.storage_class != version.storage_class and any(
            version is one for one in self._held()
        ):
            return replace(found, storage_class=version.storage_class)
        return found

    def used_bytes(self):
        return super().used_bytes() + sum({identity(one): one.size for one in self.kept()}.values())

    def freed_bytes(self, version):
        held = (identity(old) for one in self.snapshots.values() for old in one.versions)
        return 0 if identity(version) in held else super().freed_bytes(version)

    def compare(self):
        super().compare()
        for snapshot, (_, expected) in self.snapshots.items():
            found = list_versions(SnapshotClient(self.root, snapshot), self.bucket.name)
            require(
                found == expected, NO_LOSS, f"snapshot {snapshot} lists {found}, not {expected}"
            )
            if any(name.startswith("reads") for name in getattr(self, "denied", ())):
                self._require_read_rules(snapshot)

    def _require_read_rules(self, snapshot):
        """The user must be allowed to read both the snapshot's version and the key's current one."""
        client = SnapshotClient(self.clients[USER], snapshot)
        for held in self.snapshots[snapshot].versions:
            both = self.last_state(held), self.bucket.current(held.key)
            is_allowed = all(map(self.user_may_read, filter(None, both)))
            status = client.s3("GET", f"/{self.bucket.name}/{held.key}").status
            finding = f"the user's read of {both[0]} in a snapshot returns {status}, and the key has {both[1]}"
            require((status != 403) == is_allowed, SAME_RULES, finding)

    def require_readable(self, client):
        super().require_readable(client)
        listed = self._listed(client)
        require(listed == [*self.snapshots], READ_BACK, f"{listed} are not {[*self.snapshots]}")
        for snapshot, (versions, _) in self.snapshots.items():
            found = read_bucket(SnapshotClient(client, snapshot), self.bucket.name)
            is_same = [*map(frozen, found)] == [*map(frozen, versions)]
            require(is_same, NO_LOSS, f"snapshot {snapshot} holds {found}, not {versions}")

    @initialize(is_wanted=st.booleans())
    def start_with_snapshot(self, is_wanted):
        if is_wanted:
            self.take_snapshot(ROOT)

    @step(at_most=3, actor=actors)
    def take_snapshot(self, actor):
        self.compare()  # Lifecycle actions that are due must not race with the snapshot.
        state = self._state()
        response = self.clients[actor].s3(
            "PUT", f"/{self.bucket.name}", {"x-tigris-snapshot": "true"}
        )
        require(response.ok, SAME_RULES, f"taking a snapshot returns {response}")
        self.snapshots[response.headers[SELECTOR]] = state

    @precondition(has_snapshots)
    @step(at_most=2)
    def read_snapshots(self):
        self.require_readable(self.root)

    @precondition(has_snapshots)
    @step(at_most=2, position=picks)
    def delete_snapshot(self, position):
        client = SnapshotClient(self.root, pick([*self.snapshots], position))
        response = client.s3("DELETE", f"/{self.bucket.name}")
        require(response.ok, SAME_RULES, f"deleting a snapshot returns {response}")
        del self.snapshots[client.snapshot]
        code = client.s3("GET", f"/{self.bucket.name}").element("Code")
        require(code == "NoSuchSnapshot", READ_BACK, f"a deleted snapshot lists as {code!r}")

    @precondition(has_snapshots)
    @step(at_most=3, actor=actors, position=picks, prefix=st.sampled_from(["", "", "docs/"]))
    def restore_snapshot(self, actor, position, prefix):
        """The undo snapshot keeps only current versions, so a restore may refuse to remove older ones."""
        self.compare()
        snapshot = pick([*self.snapshots], position)
        prefix = prefix or self._undone_prefixes.get(snapshot, "")
        may_remove = self.bucket.versioning == SUSPENDED or getattr(self, "lifecycle", None)
        is_covered = self.window_ms or not may_remove
        then = self.snapshots[snapshot].versions
        self.check_restore(actor, then, is_covered, prefix=prefix, snapshot=snapshot)

    def run_restore(self, actor, **request):
        """A restore that changes nothing deletes its undo snapshot just after it ends."""
        state = "snapshot" in request and self._state()
        run = super().run_restore(actor, **request)
        if run.get("undo_snapshot"):
            self.snapshots[run["undo_snapshot"]] = state
            self._undone_prefixes[run["undo_snapshot"]] = request["prefix"]
        if state:
            self.store.wait_until(
                lambda: self._listed(self.root) == [*self.snapshots], "no other snapshot is left"
            )
        return run

    def _held(self):
        return [version for one in self.snapshots.values() for version in one.versions]

    def _state(self):
        visible = [replace(one) for one in self.bucket.visible()]  # Copies, for `last_state`.
        names = {version.name for version in visible}
        return Snapshot(visible, [one for one in self._read if one[:2] in names])

    def _listed(self, client):
        response = client.s3("GET", "/", {"x-tigris-snapshot": self.bucket.name})
        return re.findall(r"<Name>(\d+)", response.body.decode())
