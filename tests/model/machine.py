"""The core of the state machine: one new bucket for each sequence, and the comparison with the model after each step."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from tests.kit.contents import noise
from tests.model.client import ROOT, USER, Client, Response
from tests.model.clock import SECOND, now_ms
from tests.model.entry_points import DELETES, MINIO_ONLY, UPLOADS, Delete, Upload
from tests.model.invariants import READ_BACK, SAME_RULES, require, require_equal
from tests.model.reference import NULL, Bucket, Change, Objection, Version, upload_actions
from tests.model.store import INLINE_BYTES
from tests.model.wire import Listed, headers_of, list_versions, read_bucket, read_version

if TYPE_CHECKING:
    from tests.model.campaign import Campaign

T = TypeVar("T")


def entry_points(table: Sequence[T]) -> st.SearchStrategy[T]:
    """Choose among those entry points of a table that the store's settings support."""
    of_command = {
        "server": st.sampled_from(table),
        "serve": st.sampled_from([entry for entry in table if entry not in MINIO_ONLY]),
    }
    return st.runner().flatmap(lambda machine: of_command[machine.campaign.command])


actors = st.sampled_from([USER, ROOT, USER])
keys = st.sampled_from(["docs/a", "logs/a", "docs/b"])
sizes = st.sampled_from([100, 3 * INLINE_BYTES])
tags = st.sampled_from(["", "yes", "no"])
uploads = entry_points(UPLOADS)
deletes = entry_points(DELETES)
picks = st.integers(0, 11)
"""Positions for `pick`."""


_ONE_PARTITION = (
    "<CreateBucketConfiguration><Tags><Tag><Key>objstore:partitions</Key><Value>1</Value></Tag></Tags>"
    "</CreateBucketConfiguration>"
)


def pick(items: Sequence[T], position: int) -> T:
    return items[position % len(items)]


def has_objects(machine: Machine) -> bool:
    return any(
        not one.is_marker for history in machine.bucket.histories.values() for one in history
    )


def step(*, at_most: int = 0, **strategies: Any) -> Callable[[Callable[..., None]], Any]:
    """Declare a rule. It gets a second of its own, is counted, and is followed by the comparison with the model.

    In a cluster, the comparison and the next rule use another node, which must know every acknowledged change at once.

    `at_most` limits how often a sequence chooses it, so that settings and slow rules do not crowd out the others.
    """

    def declare(function: Callable[..., None]) -> Any:
        @wraps(function)
        def run(self: Machine, *arguments: Any, **named: Any) -> None:
            self.clock.advance(SECOND)
            function(self, *arguments, **named)
            self.use_next_node()
            self.compare()
            self.steps[function.__name__] += 1
            self.campaign.rules[function.__name__] += 1

        run.is_step = True
        if at_most:
            run = precondition(lambda self: self.steps[function.__name__] < at_most)(run)
        return rule(**strategies)(run)

    return declare


class Machine(RuleBasedStateMachine):
    """The base class of all subjects in `rules/`."""

    def __init__(self, campaign: Campaign) -> None:
        super().__init__()
        self.campaign, self.clock, self.store = campaign, campaign.clock, campaign.store()
        self.clock.advance_to_morning()
        self.began_ms = now_ms()
        self.bucket = Bucket(campaign.new_bucket_name())
        self._node_number = campaign.started
        self.use_next_node()
        self.steps: Counter[str] = Counter()
        self._writes = 0
        self._read: dict[Listed, Version] = {}
        self.is_spread = self.store.is_cluster and campaign.started % 2 == 0
        self.configure("", "" if self.is_spread else _ONE_PARTITION)

    def use_next_node(self) -> None:
        self._node_number += 1
        self.clients = pick(self.store.servers, self._node_number).clients
        self.root: Client = self.clients[ROOT]

    # Subjects extend these five methods, and call `super()`.

    def objections(self, change: Change) -> Iterator[Objection]:
        """Yield the reasons to reject a change."""
        if change.is_conditional and self.bucket.current(change.key):
            yield Objection("the key exists")

    def with_defaults(self, version: Version) -> Version:
        """Return a new version with the attributes that the bucket gives it."""
        return version

    def settle(self) -> list[Version]:
        """Finish the background work that is due, apply its permitted effects to the model, and observe the bucket."""
        return self.observe()

    def compare(self) -> None:
        found = self.settle()
        require_equal(self.bucket.versions(), found)

    def require_readable(self, client: Client) -> None:
        """Read what a subject keeps outside the bucket's versions. The client can be that of a restored backup."""

    # Requests.

    def configure(self, subresource: str, document: str = "") -> None:
        query = {subresource: ""} if subresource else {}
        response = self.root.s3("PUT", f"/{self.bucket.name}", body=document.encode(), **query)
        require(response.ok, SAME_RULES, f"PUT ?{subresource} {document} returns {response}")

    def new_object(self, key: str, size: int, **attributes: Any) -> Version:
        """Return an object whose content is unique in the store. Its last quarter can be compressed."""
        self._writes += 1
        name = f"{self.bucket.name} write {self._writes} ".encode()
        body = (name + noise(size * 3 // 4)[len(name) :]).ljust(size, b".")
        return Version(key, body, **attributes)

    def upload(
        self,
        actor: str,
        entry: Upload,
        version: Version,
        headers: Mapping[str, str] = {},
        **facts: Any,
    ) -> bool:
        """Write an object, and return whether it was stored. `facts` are further fields of its `Change`."""
        key, stored = version.key, self.with_defaults(version)
        change = Change(
            actor, key, upload_actions(version), stored, self.bucket.replaced_by_write(key), **facts
        )
        response = entry(
            self.clients[actor], self.bucket.name, key, headers_of(version) | headers, version.body
        )
        if self.judge(change, entry.__name__, response):
            version_id = response.headers.get("x-amz-version-id", NULL)
            self.bucket.add(replace(stored, id=version_id, modified=now_ms()))
        return response.ok

    def delete_key(self, actor: str, entry: Delete, key: str) -> bool:
        change = Change(
            actor, key, frozenset({"DeleteObject"}), old=self.bucket.replaced_by_write(key)
        )
        response = entry(self.clients[actor], self.bucket.name, key, {}, "")
        if self.judge(change, entry.__name__, response):
            self.bucket.delete_key(key, response.headers.get("x-amz-version-id", NULL))
        return response.ok

    def delete_version(
        self, actor: str, entry: Delete, version: Version, *, bypass: bool = False
    ) -> bool:
        actions = frozenset({"DeleteObjectVersion", *["BypassGovernanceRetention"] * bypass})
        headers = {"x-amz-bypass-governance-retention": "true"} if bypass else {}
        response = entry(self.clients[actor], self.bucket.name, version.key, headers, version.id)
        if self.judge(Change(actor, version.key, actions, old=version), entry.__name__, response):
            self.bucket.remove(version)
        return response.ok

    def update(self, change: Change, subresource: str, document: str) -> None:
        """Change the tags or the lock of a version."""
        bypass = "BypassGovernanceRetention" in change.actions
        response = self.clients[change.actor].s3(
            "PUT",
            f"/{self.bucket.name}/{change.key}",
            {"x-amz-bypass-governance-retention": "true"} if bypass else {},
            document.encode(),
            **{subresource: "", "versionId": change.old.id},
        )
        if self.judge(change, f"put_{subresource}", response):
            self.bucket.update(change.new)

    # Checks.

    def judge(self, change: Change, entry: str, response: Response, *more: Objection) -> bool:
        """Require that the server accepts a change exactly if no subject objects. Return whether it did."""
        objections = [*self.objections(change), *more]
        if response.ok:
            binding = [one.reason for one in objections if one.is_binding]
            require(not binding, SAME_RULES, f"{entry} succeeds although {binding}: {change}")
        else:
            is_explained = objections and response.status < 500
            require(is_explained, SAME_RULES, f"{entry} returns {response} for {change}")
        self.campaign.outcomes[entry, response.ok] += 1
        if change.old is not None:
            self.read_again(change.old)
        return response.ok

    def observe(self) -> list[Version]:
        """List the bucket, and read the versions that are new or were the target of a request."""
        name, known = self.bucket.name, self._read
        self._read = {
            listed: known.get(listed) or read_version(self.root, name, listed)
            for listed in list_versions(self.root, name)
        }
        return list(self._read.values())

    def read_again(self, version: Version | None = None) -> None:
        """Make the next observation read a version again, or all of them."""
        self._read = {
            listed: one
            for listed, one in self._read.items()
            if version and one.name != version.name
        }

    def teardown(self) -> None:
        """Read everything once more, in a cluster through another node."""
        if isinstance(sys.exception(), Exception):
            self.campaign.record_failure(sys.exception())
            return
        if (
            sys.exception() is None
        ):  # Otherwise Hypothesis has cut the sequence short, and would not report a failure.
            reader = pick(self.store.servers, self._node_number + 1).clients[ROOT]
            require_equal(self.bucket.versions(), read_bucket(reader, self.bucket.name))
            self.require_readable(reader)
            for version in self.bucket.visible():
                if version.encryption != "SSE-C":
                    current = reader.s3("GET", f"/{self.bucket.name}/{version.key}")
                    require(
                        current.body == version.body, READ_BACK, f"{version} reads as {current}"
                    )
        self.campaign.count_sequence(self.steps.total())
