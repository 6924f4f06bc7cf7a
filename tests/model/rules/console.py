"""The console's statements about keys and space. They are true whatever features the bucket uses."""

from __future__ import annotations

from hypothesis import strategies as st

from objstore.iam.bucket_permissions import bucket_permissions
from tests.model.invariants import READ_BACK, SAME_RULES, require
from tests.model.machine import Machine, step


class Console(Machine):
    @step(at_most=2)
    def show_space(self):
        listing = self.root.admin("GET", "buckets", prefix=self.bucket.name, with_contents="true")
        (shown,) = (one for one in listing.json()["buckets"] if one["name"] == self.bucket.name)
        current = sum(len(one.body) for one in self.bucket.visible())
        expected = current, sum(len(one.body or b"") for one in self._versions()) - current
        found = shown["contents"]["current_bytes"], shown["contents"]["noncurrent_bytes"]
        finding = f"the current and noncurrent bytes are {found}, in the model {expected}"
        require(found == expected, READ_BACK, finding)

    @step(at_most=1, may_write=st.booleans())
    def use_key_of_one_bucket(self, may_write):
        """Such a key is listed until it is deleted, and can neither delete a version nor create a key."""
        name = self.bucket.name
        policy = bucket_permissions([name], may_write=may_write)
        made = self.root.admin("POST", "service-accounts", policy=policy)
        require(made.ok, SAME_RULES, f"a new key returns {made}")
        made = made.json()
        client = self.root.with_key(key := made["access_key"], made["secret_key"])

        def is_listed():
            return bool(self.root.admin("GET", "access-keys", find=key).json()["keys"])

        require(is_listed(), READ_BACK, "a new key is not listed")
        responses = [client.admin("POST", "service-accounts")]
        responses += [
            client.s3("DELETE", f"/{name}/{one.key}", versionId=one.id) for one in self._versions()
        ]
        for response in responses:
            require(response.status == 403, SAME_RULES, f"the key of one bucket gets {response}")
        self.root.s3("DELETE", "/_/api/v1/service-accounts", access_key=key)
        require(not is_listed(), READ_BACK, "a deleted key is listed")
        response = client.s3("GET", f"/{name}")
        is_unknown = response.element("Code") == "InvalidAccessKeyId"
        require(is_unknown, SAME_RULES, f"a deleted key gets {response}")

    def _versions(self):
        return [one for history in self.bucket.histories.values() for one in history]
