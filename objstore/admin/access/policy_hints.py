"""Prefixes and keys that a caller with narrow permissions can use.

The patterns in Allow statements only suggest candidates. The policy evaluator decides on each one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from typing import Final

from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal
from objstore.model.objects import BucketRecord
from objstore.policy.document import BUCKET_ARN
from objstore.policy.patterns import Lookup, example_of
from objstore.policy.statement import Statement, UnknownClaim
from objstore.s3.authorization.access import policy_of

__all__ = ["listable_prefixes", "may_in_folder"]

_CANDIDATES_MAX: Final = 200
"""Bounds the evaluations per bucket. A user can still open any other prefix by name."""


def listable_prefixes(principal: AdminPrincipal, bucket: BucketRecord) -> list[str]:
    """Return the prefixes that `s3:prefix` conditions let the caller list, in order."""
    lookup = _lookup(principal)
    examples = (
        example_of(value, lookup)
        for statement in _allowing(principal, bucket, "s3:ListBucket")
        for condition in statement.conditions
        if condition.key == "s3:prefix"
        for value in condition.values
    )
    candidates = {example.partition("*")[0] for example in examples if example is not None}
    tried = sorted(candidates)[:_CANDIDATES_MAX]
    return [prefix for prefix in tried if _may_list(principal, bucket, prefix)]


async def may_in_folder(
    principal: AdminPrincipal,
    action: str,
    bucket: BucketRecord,
    folder: str,
    may_on_key: Callable[[bytes], Awaitable[bool]],
) -> bool:
    """Return whether an action is allowed on some key directly in a folder, for example only on `*.jpg`."""
    for key in islice(_example_keys(principal, action, bucket, folder), _CANDIDATES_MAX):
        if await may_on_key(key.encode()):
            return True
    return False


def _example_keys(
    principal: AdminPrincipal, action: str, bucket: BucketRecord, folder: str
) -> Iterator[str]:
    """Yield an arbitrary key in the folder, then one for each resource pattern that reaches into it."""
    yield f"{folder}*"
    lookup = _lookup(principal)
    for statement in _allowing(principal, bucket, action):
        for pattern in statement.resources.texts:
            name = (example_of(pattern, lookup) or "").rpartition("/")[2]
            # A wildcard may span the folder's slashes, so only the part from the last one on may remain.
            for ending in dict.fromkeys((name, "*" + name.rpartition("*")[2])):
                arn = f"{BUCKET_ARN}{bucket.name}/{folder}{ending}"
                if ending and statement.resources.matches(arn, lookup):
                    yield folder + ending


def _allowing(principal: AdminPrincipal, bucket: BucketRecord, action: str) -> Iterator[Statement]:
    """Yield the Allow statements for an action from every policy that applies to the caller and the bucket."""
    caller = principal.caller
    for policy in (*caller.policies, *(caller.session or ()), caller.boundary, policy_of(bucket)):
        if policy is not None:
            yield from (one for one in policy.on(action.lower()) if one.is_allow)


def _lookup(principal: AdminPrincipal) -> Lookup:
    def lookup(key: str) -> tuple[str, ...] | None:
        try:
            return principal.caller.facts.get(key)
        except UnknownClaim:
            return None

    return lookup


def _may_list(principal: AdminPrincipal, bucket: BucketRecord, prefix: str) -> bool:
    query = {"list-type": "2", "prefix": prefix, "delimiter": "/"}
    try:
        principal.require("ListObjectsV2", bucket, query=query)
    except ConsoleError:
        return False
    return True
