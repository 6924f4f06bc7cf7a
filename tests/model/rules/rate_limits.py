"""Rate limits of the bucket. They are too high to reject a request, and must survive every other change, restart and backup."""

from __future__ import annotations

from hypothesis import strategies as st

from tests.model.client import ROOT
from tests.model.invariants import READ_BACK, SAME_RULES, require
from tests.model.machine import Machine, actors, step


class RateLimits(Machine):
    rate_limit = (None, None)

    @step(
        at_most=2,
        actor=st.just(ROOT) | actors,
        requests=st.sampled_from([None, 500, 10**6]),
        size=st.sampled_from([None, 10**6, 10**10]),
    )
    def set_rate_limit(self, actor, requests, size):
        limit = {"requests_per_s": requests, "bytes_per_s": size}
        response = self.clients[actor].admin(
            "PUT", "rate-limits", kind="bucket", name=self.bucket.name, **limit
        )
        finding = f"a rate limit of {actor} returns {response}"
        require(response.ok == (actor == ROOT), SAME_RULES, finding)
        if response.ok:
            self.rate_limit = requests, size

    def compare(self):
        super().compare()
        if any(self.rate_limit) or self.steps["set_rate_limit"]:
            self._require_rate_limit(self.root)

    def require_readable(self, client):
        super().require_readable(client)
        self._require_rate_limit(client)

    def _require_rate_limit(self, client):
        limits = client.admin("GET", "rate-limits").json()["limits"]
        rates = {one["name"]: (one["requests_per_s"], one["bytes_per_s"]) for one in limits}
        found = rates.get(self.bucket.name, (None, None))
        finding = f"the rate limit is {found}, in the model {self.rate_limit}"
        require(found == self.rate_limit, READ_BACK, finding)
