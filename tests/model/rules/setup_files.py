"""Setup files. An exported bucket with one edit changes that setting and nothing else, whatever features the bucket uses.

After a start with a truncated file, a start with the complete one restores every setting and identity.
"""

from __future__ import annotations

import base64
import json
import zlib
from dataclasses import replace

from hypothesis import strategies as st

from tests.model.client import ROOT, SECRET
from tests.model.invariants import DRY_RUN, READ_BACK, SAME_RULES, require
from tests.model.machine import actors, step
from tests.model.rules.rate_limits import RateLimits


class SetupFiles(RateLimits):
    @step(at_most=2, actor=st.just(ROOT) | actors, requests=st.sampled_from([500, 700]))
    def apply_edited_export(self, actor, requests):
        name = self.bucket.name
        file = {"buckets": {name: self._exported_bucket() | {"limit": {"requests": requests}}}}
        setup = base64.b64encode(
            zlib.compress(json.dumps({"file": file, "secrets": {}}).encode())
        ).decode()

        def differences(response):
            require(response.ok, READ_BACK, f"{file} returns {response}")
            return [
                one["name"]
                for change in response.json()["changes"]
                if change["section"] != "users"  # The other rule's user leaves the file.
                for one in change["differences"]
            ]

        def drift():
            return differences(self.root.admin("POST", "setup", setup=setup, dry_run=True))

        expected = [] if self.rate_limit == (requests, None) else ["limit"]
        require((found := drift()) == expected, DRY_RUN, f"{file} differs in {found}")
        self._require_rate_limit(self.root)
        response = self.clients[actor].admin("POST", "setup", setup=setup)
        require(
            response.ok == (actor == ROOT), SAME_RULES, f"the setup of {actor} returns {response}"
        )
        if response.ok:
            self.rate_limit = requests, None
            require(differences(response) == expected, DRY_RUN, f"{file} changed {response.json()}")
            require(not drift(), READ_BACK, f"{file} still differs")

    @step(at_most=1)
    def start_with_truncated_file(self):
        name, secret = self.bucket.name, self.store.home / "setup-secret"
        secret.write_text(SECRET)
        user = {"secret_key": {"file": str(secret)}, "policies": ["readonly"]}
        complete = {"buckets": {name: self._exported_bucket()}, "users": {name: user}}

        def state():
            return self._exported_bucket(), self.root.admin(
                "POST", "iam/GetUser", UserName=name
            ).json()

        self._start_with(complete)
        before = state()
        self._start_with({"buckets": {name: {}}})
        require("User" not in state()[1], READ_BACK, "the truncated file has left its user")
        self._start_with(complete)
        require((after := state()) == before, READ_BACK, f"{before} came back as {after}")
        self._start_with(None)
        self.read_again()

    def _exported_bucket(self):
        return self.root.admin("GET", "setup").json()["file"]["buckets"][self.bucket.name]

    def _start_with(self, file):
        path = self.store.home / "setup.json"
        with self.store.stopped():
            path.write_text(json.dumps(file))
            for server in self.store.servers:
                s3 = replace(server.settings.s3, setup_file=file and path)
                server.settings = replace(server.settings, s3=s3)
