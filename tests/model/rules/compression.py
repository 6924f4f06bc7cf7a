"""Compression, which the store has on by default. Neither the setting nor the job changes anything that the model sees."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st

from tests.model.client import ROOT
from tests.model.invariants import READ_BACK, SAME_RULES, require
from tests.model.machine import Machine, actors, keys, step, uploads


class Compression(Machine):
    compression = "inherit"

    @step(
        at_most=2,
        actor=st.just(ROOT) | actors,
        mode=st.sampled_from(["off", "on", "off", "inherit"]),
    )
    def set_compression(self, actor, mode):
        response = self.clients[actor].admin(
            "PUT", "compression/bucket", bucket=self.bucket.name, mode=mode
        )
        require(
            response.ok == (actor == ROOT), SAME_RULES, f"compression by {actor} returns {response}"
        )
        if response.ok:
            self.compression = mode

    @step(at_most=1, entry=uploads, key=keys, size=st.sampled_from([900, 30_000]))
    def compress_existing(self, entry, key, size):
        """It first adds an object that is certain to shrink, because the usual ones would save no filesystem block."""
        self.set_compression(ROOT, "off")
        version = self.new_object(key, 100)
        self.upload(ROOT, entry, replace(version, body=version.body.ljust(size, b".")))
        self.set_compression(ROOT, "inherit")
        started = self.root.admin("POST", "compression/job", bucket=self.bucket.name)
        require(started.ok, SAME_RULES, f"the start of the job returns {started}")
        self.store.wait_until(
            lambda: not self._compression_status(self.root)["job"]["is_running"],
            "the compression ends",
        )
        job = self._compression_status(self.root)["job"]
        require(not job["obstacle"], READ_BACK, f"the compression job ends with {job}")
        self.read_again()

    def require_readable(self, client):
        super().require_readable(client)
        found = self._compression_status(client)
        expected = self.compression != "off", self.compression == "inherit"
        require(
            (found["is_enabled"], found["is_inherited"]) == expected,
            READ_BACK,
            f"{found} instead of {self.compression}",
        )

    def _compression_status(self, client):
        return client.admin("GET", "compression/bucket", bucket=self.bucket.name).json()
