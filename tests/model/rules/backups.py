"""Backups of the running store. Each one is restored, possibly days later, and compared with the model."""

from __future__ import annotations

from contextlib import closing

from hypothesis import strategies as st

from tests.model.client import ROOT
from tests.model.clock import DAY
from tests.model.invariants import READ_BACK, require, require_equal
from tests.model.machine import Machine, step
from tests.model.physical import require_no_growth, stored_bytes
from tests.model.store import Shape, Store
from tests.model.wire import read_bucket


class Backups(Machine):
    @step(
        at_most=2,
        days=st.sampled_from([0, 3]),
        is_one_copy=st.booleans(),
        directories=st.sampled_from([0, 1, 2, 3, 6]),
    )
    def back_up_and_restore(self, days, is_one_copy=False, directories=0):
        stored = stored_bytes(self.store, self.began_ms)
        saved, expected = self.back_up(is_one_copy), self.bucket.versions()
        require(saved.code == 0, READ_BACK, f"the backup of a healthy store ends with {saved}")
        self.clock.advance(days * DAY)
        self.store.run_lifecycle()
        self.require_in_backup(expected, stored, directories)

    def back_up(self, is_one_copy=False):
        """Add a backup to the store's series, which is on the same filesystem and therefore shares hard links."""
        store, source = self.store, self.store.directories
        if store.is_cluster:
            source = [
                f"--peer-address={store.peer_addresses[0]}",
                f"--cluster-secret-file={store.secret_file}",
            ]
        form = ["--one-copy"] if is_one_copy else []
        return store.command("backup", *source, f"--to={store.home / 'backups'}", "--keep=2", *form)

    def require_in_backup(self, expected, stored=None, directories=0):
        """Restore the last backup, start it, and read the bucket. By default it gets as many directories as a node has."""
        folder = max((self.store.home / "backups").glob("*Z"))
        shape = Shape(1, directories or self.store.shape.directories)
        home = self.store.home / "restored"
        with closing(Store(shape, home, defaults=self.store.defaults)) as copy:
            restored = self.store.command(
                "restore", folder, "--as-new", *(f"--to={one}" for one in copy.directories)
            )
            require(
                restored.code == 0,
                READ_BACK,
                f"the backup succeeded, but its restore ends with {restored}",
            )
            if stored is not None:
                require_no_growth(stored, stored_bytes(copy, self.began_ms), "the restore")
            copy.start()
            copy.run_lifecycle()
            require_equal(expected, read_bucket(copy.servers[0].clients[ROOT], self.bucket.name))
            self.require_readable(copy.servers[0].clients[ROOT])
