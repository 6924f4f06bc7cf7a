"""Damage to shards and catalog rows. The scrub repairs it from redundancy, or names it, and then its advice works."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack, contextmanager
from random import Random

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from objstore.storage.format import PREFIX_BYTES, parse_name
from objstore.storage.open_shards import verify_file
from tests.kit.machines.corruptions import catalog_rows, damage_row, damage_shard, shard_files
from tests.model.client import ROOT
from tests.model.entry_points import delete_object, put_object
from tests.model.invariants import NO_LOSS, READ_BACK, require
from tests.model.machine import keys, pick, picks, step
from tests.model.physical import require_no_growth, stored_bytes
from tests.model.reference import ENABLED, NULL
from tests.model.rules.backups import Backups
from tests.model.rules.locks import Locks
from tests.model.rules.snapshots import SnapshotClient, Snapshots
from tests.model.store import INLINE_BYTES
from tests.model.wire import get_version, list_versions

faults = st.sampled_from(["payload", "header", "truncated", "deleted", "record"])
"""A fault of a shard file, or `record`. An object without shards of its own always gets the latter."""


def is_redundant(machine):
    return len(machine.store.directories) > 1


def with_full_redundancy(machine):
    return [version for version in machine.bucket.objects() if version.storage_class == "STANDARD"]


def irreplaceable(machine):
    """Damage to an older version raises no alarm if the current version has the same content."""
    bucket = machine.bucket
    current = {(one.key, one.body): one for one in bucket.visible()}
    return [one for one in bucket.objects() if current.get((one.key, one.body), one) is one]


@contextmanager
def unreadable(paths):
    """Damage the same chunk of every file in place, under all its names, for the length of the block."""
    with ExitStack() as stack:
        for path in paths:
            fd = os.open(path, os.O_RDWR)
            stack.callback(os.close, fd)
            intact = os.pread(fd, 1, PREFIX_BYTES)
            stack.callback(os.pwrite, fd, intact, PREFIX_BYTES)
            os.pwrite(fd, bytes([intact[0] ^ 1]), PREFIX_BYTES)
        yield


class Damage(Backups, Snapshots, Locks):
    @precondition(lambda self: is_redundant(self) and with_full_redundancy(self))
    @step(at_most=2, position=picks, fault=faults)
    def damage_and_repair(self, position, fault):
        """Damage one shard after the other, or one replica of the row, with a scrub after each."""
        directory, row = self._row_of(pick(with_full_redundancy(self), position))
        if fault == "record" or not row.data_id:
            self._damage_record(directory, row)
            # A replica that meets the row first has its file replaced, which leaves a pass incomplete.
            self.store.admin_command("scrub", "start", self.bucket.name, "--wait")
            self._require_scrub(unrecoverable=[])
        else:
            stored = stored_bytes(self.store, self.began_ms)
            for path in shard_files(self.store.directories, row.data_id):
                damage_shard(path, fault, Random(0))
                self._require_scrub(unrecoverable=[])
            if fault != "deleted":  # A drive may not find the other names of a single missing one.
                require_no_growth(stored, stored_bytes(self.store, self.began_ms), "the repair")
        self.read_again()

    @precondition(lambda self: not is_redundant(self) and not self.has_lock and irreplaceable(self))
    @step(at_most=2, position=picks, fault=faults, overwrites=st.booleans())
    def damage_and_replace(self, position, fault, overwrites):
        while self.snapshots:  # They would keep the damaged version.
            self.delete_snapshot(0)
        if not irreplaceable(self):  # Lifecycle has run meanwhile.
            return
        version = pick(irreplaceable(self), position)
        directory, row = self._row_of(version)
        if fault == "record" or not row.data_id:
            self._damage_record(directory, row)
        else:
            damage_shard(shard_files([directory], row.data_id)[0], fault, Random(0))
        read = get_version(self.root, self.bucket.name, *version.name)
        require(
            read.status >= 500 or read.body == version.body,
            READ_BACK,
            f"damaged {version} reads as {read}",
        )
        check = self.store.command("check", *self.store.directories)
        require(
            check.code == 1, READ_BACK, f"{version} is damaged, but the check ends with {check}"
        )
        if self.back_up().code == 0:  # An earlier backup can have an intact copy.
            self.require_in_backup(self.bucket.versions())
        self._require_scrub(unrecoverable=[version.name])

        can_overwrite = version.id == NULL and self.bucket.versioning != ENABLED
        if not (
            overwrites
            and can_overwrite
            and self.upload(ROOT, put_object, self.new_object(version.key, 100))
        ):
            self.delete_version(ROOT, delete_object, version)
        self._require_scrub(unrecoverable=[])
        if self.window_ms:  # The model does not track damage inside the window.
            self.set_window(0)
            self.measure_window()

    @step(
        at_most=2,
        key=keys,
        copies=st.lists(keys, max_size=2),
        has_snapshot=st.booleans(),
        is_found_by_read=st.booleans(),
        is_renamed=st.booleans(),
    )
    def damage_shared_data(self, key, copies, has_snapshot, is_found_by_read, is_renamed):
        """Make data unreadable after it got further names, try to spread it, delete a name, and make it readable again."""
        self.upload(ROOT, put_object, self.new_object(key, 3 * INLINE_BYTES))
        self.compare()
        for target in copies:
            if source := self.bucket.current(key):
                self._copy(ROOT, source, target, source.storage_class, source.encryption)
        if has_snapshot:
            self.take_snapshot(ROOT)
        self.compare()
        source, name = self.bucket.current(key), self.bucket.name
        if source is None or not (data_id := self._row_of(source)[1].data_id):
            return
        self._require_scrub(unrecoverable=[])  # This also completes a write with late shards.
        with unreadable(shard_files(self.store.directories, data_id)):
            if is_found_by_read:
                read = get_version(self.root, name, *source.name)
                require(read.status == 500, READ_BACK, f"damaged {source} reads as {read}")
            else:
                self.store.admin_command("scrub", "start", name, "--wait")
            self.use_next_node()
            self._try_to_spread(source, is_renamed)
            self._require_alarm()
            self.delete_key(ROOT, delete_object, key)
            self._require_alarm()
        self._require_scrub(unrecoverable=[])
        self.read_again()

    @precondition(is_redundant)
    @step(at_most=1, key=keys, destination=keys)
    def move_damage_during_scrub(self, key, destination):
        """Copy an object with a damaged shard and delete it, while a pass is running. The pass must repair the copy."""
        self.upload(ROOT, put_object, self.new_object(key, 3 * INLINE_BYTES))
        self.compare()
        source, directories = self.bucket.current(key), self.store.directories
        if source not in with_full_redundancy(self) or key == destination:
            return
        self._require_scrub(unrecoverable=[])  # This also completes a write with late shards.
        if data_id := self._row_of(source)[1].data_id:
            damage_shard(shard_files(directories, f"{data_id}-")[0], "payload", Random(0))
        self.root.admin("POST", "scrub", action="start", bucket=self.bucket.name)
        self._copy(ROOT, source, destination, source.storage_class, source.encryption)
        self.delete_key(ROOT, delete_object, key)
        self.store.admin_command("scrub", "status", "--wait")
        self.compare()
        if (copy := self.bucket.current(destination)) and (
            data_id := self._row_of(copy)[1].data_id
        ):
            for path in shard_files(directories, f"{data_id}-"):
                verify_file(path, parse_name(path.name))

    def _try_to_spread(self, source, is_renamed):
        name = self.bucket.name
        target = next((one.key for one in self.bucket.visible() if one.key != source.key), "new")
        path, origin = f"/{name}/{target}", f"/{name}/{source.key}"
        if is_renamed:
            response = self.root.s3("PUT", path, {"x-amz-rename-source": origin}, renameObject="")
        else:
            response = self.root.s3("PUT", path, {"x-amz-copy-source": origin})
        require(not response.ok, NO_LOSS, f"unreadable {source} was written to {target}")

    def _require_alarm(self):
        """Every unreadable current version and snapshot must be listed, and nothing that can be read."""
        first = self.store.servers[0].clients[ROOT]  # The command uses this node.
        self.store.wait_until(
            lambda: not first.admin("GET", "scrub/unrecoverable").json()["is_searching"],
            "the list is complete",
        )
        name, listing = self.bucket.name, self.store.admin_command("scrub", "list", "--json")
        entries = json.loads(listing.stdout)["objects"]
        live = {(one["key"], one["version_id"]) for one in entries if ":" not in one["version_id"]}
        held = {(snapshot, one["key"]) for one in entries for snapshot in one["snapshots"]}

        def lost(client, versions):
            return {
                one.name for one in versions if get_version(client, name, *one.name).status == 500
            }

        current, stored = (
            lost(self.root, self.bucket.visible()),
            lost(self.root, self.bucket.objects()),
        )
        require(
            current <= live <= stored, READ_BACK, f"{live} are listed, but {current} are unreadable"
        )
        names = {
            one["id"]: one["name"] or one["id"]
            for one in self.root.admin("GET", f"buckets/{name}/snapshots").json()["snapshots"]
        }
        expected = {
            (names[snapshot], key)
            for snapshot, state in self.snapshots.items()
            for key, _ in lost(SnapshotClient(self.root, snapshot), state.versions)
        }
        require(held == expected, READ_BACK, f"the snapshots {held} are listed, not {expected}")
        require(listing.code == bool(entries), READ_BACK, f"the list ends with {listing}")

    def damage_kept_shard(self):
        """Damage a version that only a snapshot keeps. The check must find that, and the scrub repair it from redundancy."""
        directories = self.store.directories
        row = next(
            row
            for directory in directories
            if (directory / "catalog.sqlite").exists()
            for row in catalog_rows(directory)
            if row.data_id and row.values.get("key") == b"\xff\x02" + self.kept()[0].key.encode()
        )
        path = shard_files(directories, row.data_id)[0]
        intact = path.read_bytes()
        damage_shard(path, "payload", Random(0))
        if is_redundant(self):
            self._require_scrub(unrecoverable=[])
            repaired = [one.read_bytes() for one in shard_files(directories, row.data_id)]
            require(intact in repaired, READ_BACK, "the scrub has not repaired a snapshot's shard")
        else:
            check = self.store.command("check", *directories)
            require(
                check.code == 1,
                READ_BACK,
                f"a snapshot is damaged, but the check ends with {check}",
            )
            path.write_bytes(intact)

    def _row_of(self, version):
        """Return a directory that has the catalog row of a version, with that row."""
        listed = next(
            one for one in list_versions(self.root, self.bucket.name) if one[:2] == version.name
        )
        identity = [version.key.encode(), version.id, listed.etag.replace("&quot;", "").strip('"')]
        return next(
            (directory, row)
            for directory in self.store.directories
            if (directory / "catalog.sqlite").exists()
            for row in catalog_rows(directory)
            if [row.values.get(name) for name in ("key", "version_id", "etag")] == identity
        )

    def _damage_record(self, directory, row):
        """A replica that was lagging may have moved the row to another table since it was read."""
        names = ("shard", "key", "sequence")
        identity = [row.values[name] for name in names]
        with self.store.stopped():
            rows = catalog_rows(directory)
            (row,) = (one for one in rows if [*map(one.values.get, names)] == identity)
            damage_row(directory, row, Random(0), "record")

    def _require_scrub(self, unrecoverable):
        scrub = self.store.admin_command("scrub", "start", self.bucket.name, "--wait")
        listing = self.store.admin_command("scrub", "list", "--json")
        listed = [(one["key"], one["version_id"]) for one in json.loads(listing.stdout)["objects"]]
        is_right = listed == unrecoverable and scrub.code == listing.code == bool(unrecoverable)
        require(
            is_right,
            READ_BACK,
            f"the scrub should list {unrecoverable}, but lists {listed}: {scrub}",
        )
