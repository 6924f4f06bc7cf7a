"""Two-way replication with a second bucket. It never changes the first bucket, and the second one ends with the same versions."""

from __future__ import annotations

import sys

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from tests.model.client import HOST, ROOT, SECRET
from tests.model.invariants import SAME_RULES, require, require_equal
from tests.model.machine import step
from tests.model.reference import ENABLED
from tests.model.rules.locks import Locks
from tests.model.rules.objects import Objects
from tests.model.wire import read_bucket

_ON = "<Status>Enabled</Status>"
_SWITCHES = ("DeleteMarkerReplication", "DeleteReplication", "ExistingObjectReplication")


class Replication(Locks, Objects):
    mirror = ""

    def set_versioning(self, _state):
        """A bucket with replication rules cannot suspend versioning."""
        super().set_versioning(ENABLED)

    def settle(self):
        if not self.mirror and self.bucket.versions():
            self._start_replication()
        return super().settle()

    @precondition(lambda self: self.mirror)
    @step(at_most=3, status=st.sampled_from(["Disabled", "Enabled"]))
    def set_rule_status(self, status):
        self._save_rule(self.bucket.name, self.mirror, status)

    @precondition(lambda self: self.mirror)
    @step(at_most=3)
    def resync_from_mirror(self):
        _require_ok(self.root.admin("POST", f"buckets/{self.mirror}/replication/resync"))

    def teardown(self):
        if self.mirror and sys.exception() is None:
            self._save_rule(self.bucket.name, self.mirror)
            self.store.wait_until(self._is_delivered, "the replicas")
            require_equal(self.bucket.versions(), read_bucket(self.root, self.mirror))
        super().teardown()

    def _start_replication(self):
        self.mirror = f"{self.bucket.name}-mirror"
        self.set_versioning(ENABLED)
        url = f"http://{HOST}:{self.store.servers[0].connections[0].port}"
        options = {"access_key": ROOT, "secret_key": SECRET}
        _require_ok(
            self.root.admin(
                "POST", "targets", name=self.mirror, kind="s3", url=url, options=options
            )
        )
        _require_ok(
            self.root.s3("PUT", f"/{self.mirror}", {"x-amz-bucket-object-lock-enabled": "true"})
        )
        self._save_rule(self.bucket.name, self.mirror)
        self._save_rule(self.mirror, self.bucket.name)

    def _save_rule(self, source, destination, status="Enabled"):
        switches = "".join(f"<{name}>{_ON}</{name}>" for name in _SWITCHES)
        document = (
            f"<ReplicationConfiguration><Role>arn:aws:iam::000000000000:role/{self.mirror}</Role>"
            f"<Rule><Status>{status}</Status><Priority>1</Priority><Filter/>{switches}"
            f"<Destination><Bucket>arn:aws:s3:::{destination}</Bucket></Destination>"
            "</Rule></ReplicationConfiguration>"
        )
        _require_ok(self.root.s3("PUT", f"/{source}", body=document.encode(), replication=""))

    def _is_delivered(self):
        reports = (
            self.root.admin("GET", f"buckets/{name}/replication").json()["destinations"][0]
            for name in (self.bucket.name, self.mirror)
        )
        return not any(one["backlog"] or one["is_scanning"] or one["failed"] for one in reports)


def _require_ok(response):
    require(response.ok, SAME_RULES, f"a request for replication returns {response}")
