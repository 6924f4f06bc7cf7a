"""Setup files. An exported bucket with one edit changes that setting and nothing else, whatever features the bucket uses."""

from __future__ import annotations

import base64
import json
import zlib

from hypothesis import strategies as st

from tests.model.client import ROOT
from tests.model.invariants import DRY_RUN, READ_BACK, SAME_RULES, require
from tests.model.machine import actors, step
from tests.model.rules.rate_limits import RateLimits


class SetupFiles(RateLimits):
    @step(at_most=2, actor=st.just(ROOT) | actors, requests=st.sampled_from([500, 700]))
    def apply_edited_export(self, actor, requests):
        name = self.bucket.name
        bucket = self.root.admin("GET", "setup").json()["file"]["buckets"][name]
        file = {"buckets": {name: bucket | {"limit": {"requests": requests}}}}
        setup = base64.b64encode(
            zlib.compress(json.dumps({"file": file, "secrets": {}}).encode())
        ).decode()

        def differences(response):
            require(response.ok, READ_BACK, f"{file} returns {response}")
            return [
                one["name"]
                for change in response.json()["changes"]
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
