"""Policies. The user may do everything, except what the Deny statements of the moment forbid."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import NamedTuple

from hypothesis import strategies as st
from hypothesis.stateful import initialize

from tests.model.client import USER
from tests.model.machine import Machine, step
from tests.model.reference import Change, Objection
from tests.model.wire import KMS_KEY_ID, SSE


class Deny(NamedTuple):
    """A statement, and its meaning for a change that needs its first action."""

    actions: str
    prefix: str = ""
    condition: dict | None = None
    applies: Callable[[Change], bool] = lambda _: True


DENIES = {
    "version deletes": Deny("DeleteObjectVersion"),
    "deletes of logs": Deny("DeleteObject", "logs/"),
    "uploads of logs": Deny("PutObject", "logs/"),
    "reads of docs": Deny("GetObject GetObjectVersion", "docs/"),
    "reads of the tag no": Deny(
        "GetObject GetObjectVersion",
        condition={"StringEquals": {"s3:ExistingObjectTag/keep": "no"}},
        applies=lambda change: change.source.tag == "no",
    ),
    "tagging": Deny("PutObjectTagging PutObjectVersionTagging"),
    "retention changes": Deny("PutObjectRetention"),
    "bypasses": Deny("BypassGovernanceRetention"),
    "overwrites": Deny(
        "PutObject",
        condition={
            "Null": {"s3:if-none-match": "true"},
            "Bool": {"s3:ObjectCreationOperation": "true"},
        },
        applies=lambda change: not change.is_conditional,
    ),
    "lifting holds": Deny(
        "PutObjectLegalHold",
        condition={"StringEquals": {"s3:object-lock-legal-hold": "OFF"}},
        applies=lambda change: not change.new.has_hold,
    ),
    "compliance mode": Deny(
        "PutObjectRetention",
        condition={"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}},
        applies=lambda change: change.new.active_mode == "COMPLIANCE",
    ),
    "the tag no": Deny(
        "PutObjectTagging PutObjectVersionTagging",
        condition={"StringEquals": {"s3:RequestObjectTag/keep": "no"}},
        applies=lambda change: change.new.tag == "no",
    ),
    "reduced redundancy": Deny(
        "PutObject",
        condition={"StringEquals": {"s3:x-amz-storage-class": "REDUCED_REDUNDANCY"}},
        applies=lambda change: change.new.storage_class == "REDUCED_REDUNDANCY",
    ),
    "other keys than alpha": Deny(
        "PutObject",
        condition={"ArnNotEqualsIfExists": {f"s3:{KMS_KEY_ID}": "{alpha}"}},
        applies=lambda change: change.new.encryption != "alpha",
    ),
    "uploads without SSE-C": Deny(
        "PutObject",
        condition={"Null": {f"s3:{SSE}-customer-algorithm": "true"}},
        applies=lambda change: change.new.encryption != "SSE-C",
    ),
}
denials = st.lists(st.sampled_from(list(DENIES)), min_size=1, max_size=4, unique=True)


class Policies(Machine):
    denied = ()

    def objections(self, change):
        yield from super().objections(change)
        yield from self._denials(change)
        current = self.bucket.current(change.key)
        is_same_key = change.source and change.source.key == change.key
        if is_same_key and current and change.actor == USER and not self.user_may_read(current):
            yield Objection("a restore also needs the current tags", is_binding=False)

    def user_may_read(self, version):
        return not any(self._denials(Change(USER, version.key, frozenset(), source=version)))

    def _denials(self, change):
        needs = dict.fromkeys(change.actions, change.key)
        if change.source:
            needs["GetObject"] = change.source.key
        if "DeleteObjectVersion" in needs and self.campaign.command == "server":
            needs["DeleteObject"] = change.key  # As on MinIO, that Deny also covers versions.
        for name in self.denied if change.actor == USER else ():
            deny = DENIES[name]
            key = needs.get(deny.actions.split()[0])
            if key is not None and key.startswith(deny.prefix) and deny.applies(change):
                yield Objection(f"the policy denies {name}")

    @initialize(names=denials)
    def start_with_policy(self, names):
        self.set_policy(names)

    @step(at_most=2, names=denials)
    def set_policy(self, names):
        statements = [self._statement(DENIES[name]) for name in names]
        document = json.dumps({"Version": "2012-10-17", "Statement": statements})
        self.configure("policy", document.replace("{alpha}", self.campaign.key_arns["alpha"]))
        self.denied = names

    def _statement(self, deny):
        return {
            "Effect": "Deny",
            "Principal": {"AWS": self.campaign.user_arn},
            "Action": [f"s3:{action}" for action in deny.actions.split()],
            "Resource": f"arn:aws:s3:::{self.bucket.name}/{deny.prefix}*",
        } | ({"Condition": deny.condition} if deny.condition else {})
