"""Stored policies with parts that this server does not enforce. Older versions accepted them, so they still load."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from objstore.cluster.control.keys import IAM
from objstore.cluster.control.store import ControlStore, Item
from objstore.iam.state.directory import compiled_policy
from objstore.iam.state.records import ENTITIES, POLICIES, Kind, account_id_of, kind_of
from objstore.model.names import CanonicalId
from objstore.policy.document import BUCKET_ARN, compile_trust_policy
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.s3.authorization.access import policy_of
from objstore.service.registry import BucketRegistry

__all__ = [
    "POLICY_WARNINGS",
    "PolicyWarning",
    "PolicyWarnings",
    "find_policy_warnings",
    "register_policy_warnings",
]


class PolicyWarning(msgspec.Struct, frozen=True):
    """A stored policy with unsupported parts."""

    kind: Literal["bucket", "managed", "inline", "trust"]
    account_id: str
    arn: str
    """Of the bucket, of the managed policy, or of the user, group or role that has the policy."""
    policy_name: str
    """Of an inline policy; otherwise empty."""
    unsupported: tuple[str, ...]
    """One sentence for each part."""

    def lines(self) -> Iterator[str]:
        """Describe it for a terminal."""
        name = f" {self.policy_name} of" if self.policy_name else ""
        yield f"warning: {self.kind} policy{name} {self.arn} has parts that are not enforced:"
        yield from (f"  {part}" for part in self.unsupported)


class PolicyWarnings(msgspec.Struct, frozen=True):
    """Stored policies with unsupported parts."""

    policy_warnings: list[PolicyWarning]


POLICY_WARNINGS: Final = Method[None, list[PolicyWarning]]("cluster.policy_warnings", 10.0)
"""Returns the warnings of all accounts, for `cluster status`."""


def register_policy_warnings(
    router: Router, control: ControlStore, registry: BucketRegistry
) -> None:
    router.register(POLICY_WARNINGS, lambda _: find_policy_warnings(control, registry))


async def find_policy_warnings(
    control: ControlStore, registry: BucketRegistry, account: CanonicalId | None = None
) -> list[PolicyWarning]:
    """Check the policies in force of one account, or of all. Compiling is slow, so other requests run between records."""
    found: list[PolicyWarning] = []
    async for bucket in registry.scan():
        if account in (None, bucket.owner) and (policy := policy_of(bucket)):
            arn = BUCKET_ARN + bucket.name
            found.append(PolicyWarning("bucket", bucket.owner_account, arn, "", policy.unsupported))
            await asyncio.sleep(0)
    for item in await control.list(IAM if account is None else f"{IAM}{account}/"):
        found += _of_iam_record(item)
        await asyncio.sleep(0)
    return [warning for warning in found if warning.unsupported]


def _of_iam_record(item: Item) -> Iterator[PolicyWarning]:
    account, kind = kind_of(item.key)
    number = account_id_of(account)
    if kind is Kind.POLICY:
        policy = POLICIES.decode(item.value)
        arn = f"arn:aws:iam::{number}:policy{policy.path}{policy.name}"
        yield PolicyWarning("managed", number, arn, "", compiled_policy(policy.text).unsupported)
    elif kind in (Kind.USER, Kind.GROUP, Kind.ROLE):
        entity = ENTITIES.decode(item.value)
        arn = f"arn:aws:iam::{number}:{kind.value}{entity.path}{entity.name}"
        for name, text in entity.inline:
            yield PolicyWarning("inline", number, arn, name, compiled_policy(text).unsupported)
        if entity.trust:
            trust = compile_trust_policy(entity.trust.encode())
            yield PolicyWarning("trust", number, arn, "", trust.unsupported)
