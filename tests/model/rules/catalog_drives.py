"""Catalog drives that are adopted, emptied and given up. They lead, they get no shards, and no object changes."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from objstore.metadata import partitioning
from objstore.model.drive_roles import is_catalog_drive
from tests.kit.machines.corruptions import shard_files
from tests.kit.machines.files import wipe
from tests.model.invariants import DRY_RUN, READ_BACK, require
from tests.model.machine import has_objects, pick, picks, step
from tests.model.physical import without_growth
from tests.model.rules.healing import Healing


def has_catalog_drives(machine):
    return bool(machine.store.catalog_directories)


def may_adopt(machine):
    is_replicated = len(machine.store.directories) >= 3
    return machine.may_grow and is_replicated and not has_catalog_drives(machine)


class CatalogDrives(Healing):
    @precondition(lambda self: may_adopt(self) and has_objects(self))
    @step(at_most=1, count=st.integers(1, 3))
    def adopt_catalog_drives(self, count):
        store, ring_version = self.store, self._ring_version()
        directories = [store.home / f"ssd-{self.bucket.name}-{n}" for n in range(count)]
        with without_growth(store, self.began_ms, "the adoption"):
            with store.stopped():
                store.list_catalog_directories(*directories)
            self._wait_for_leaders(partitioning.PARTITIONS_COUNT)
        require(self._ring_version() == ring_version, READ_BACK, "the data ring has changed")

    @precondition(has_catalog_drives)
    @step(at_most=1, position=picks)
    def empty_catalog_drive(self, position):
        with self.store.stopped():
            wipe(pick(self.store.catalog_directories, position))
        self._wait_for_leaders(partitioning.PARTITIONS_COUNT)

    @precondition(has_catalog_drives)
    @step(at_most=1)
    def give_up_catalog_drives(self):
        store, directories = self.store, self.store.catalog_directories
        for directory in directories:
            words = ("drive", "retire", directory, "--json")
            predicted, done = store.admin_command(*words, "--dry-run"), store.admin_command(*words)
            require(done.code == 0, READ_BACK, f"`drive retire` ends with {done}")
            require(done == predicted, DRY_RUN, f"{done} differs from {predicted}")
        store.wait_until(self._are_released, "the catalog drives are empty")
        require(not shard_files(directories), READ_BACK, "a catalog drive has shards")
        with store.stopped():
            store.list_catalog_directories()
        self._wait_for_leaders(0)

    def _are_released(self):
        return all(
            one["role"] == "data" for one in self.root.admin("GET", "cluster").json()["drives"]
        )

    def _wait_for_leaders(self, on_catalog_drives):
        def is_settled():
            found = [server.node.replica_statistics() for server in self.store.servers]
            led = sum(n for one in found for d, n in one.leads.items() if is_catalog_drive(d))
            return led == on_catalog_drives and not any(one.unaligned for one in found)

        self.store.wait_until(is_settled, "the replicas and the leaders are in place")
        self.store.wait_until(self._is_rebuilt, "the store is redundant")
        self._require_whole()
