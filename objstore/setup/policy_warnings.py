"""Finds the parts of a setup file's policies that are valid, but cannot do what their author wanted."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final

from objstore.model.errors import MalformedPolicy
from objstore.model.names import is_bucket_name
from objstore.policy.document import BUCKET_ARN, compile_bucket_policy, compile_identity_policy
from objstore.policy.enforceability import actions_matching, ineffective_grants, listed
from objstore.setup.plan import Plan
from objstore.setup.problems import Conflict
from objstore.setup.quantities import compact
from objstore.setup.schema import SetupFile
from objstore.setup.store_services import StoreServices

_PRINCIPAL: Final = re.compile(r"(?:arn:aws:(?:iam|sts)::)?([0-9]{12})(?::(.*))?", re.ASCII)


async def review_policies(store: StoreServices, file: SetupFile, plan: Plan) -> None:
    users = () if plan.is_for_tests else file.users  # Production may have the other account.
    for place, bucket, document in _documents(file):
        if not _is_valid(document, bucket):
            continue  # Its planner reports that.
        for number, statement in enumerate(listed(document["Statement"])):
            warnings = [*ineffective_grants(statement)]
            warnings += [
                f"the bucket {name} is not declared, and was not found"
                for name in _named_buckets(statement)
                if name not in file.buckets and not await store.registry.find(name)
            ]
            with plan.problems.at(place):
                warnings += _unknown_accounts(store, users, statement)
            plan.warnings += (f"{place}, Statement[{number}]: {text}." for text in warnings)
        await asyncio.sleep(0)


def _documents(file: SetupFile) -> Iterator[tuple[str, str, Any]]:
    """Yield the place of each policy, its bucket if it has one, and its document."""
    for name, document in file.policies.items():
        yield f"policies.{name}", "", document
    for section in ("groups", "users"):
        for name, holder in getattr(file, section).items():
            for policy, document in holder.inline_policies.items():
                yield f"{section}.{name}.inline_policies.{policy}", "", document
    for name, account in file.service_accounts.items():
        if account.policy:
            yield f"service_accounts.{name}.policy", "", account.policy
    for name, bucket in file.buckets.items():
        if bucket.policy:
            yield f"buckets.{name}.policy", name, bucket.policy


def _is_valid(document: object, bucket: str) -> bool:
    try:
        if bucket:
            compile_bucket_policy(compact(document).encode(), bucket)
        else:
            compile_identity_policy(compact(document).encode())
    except (MalformedPolicy, RecursionError):
        return False
    return True


def _named_buckets(statement: Mapping[str, Any]) -> list[str]:
    """Return the buckets that a statement names in full, unless it lets its holder create them."""
    actions = listed(statement.get("Action", "*"))
    may_create = any("s3:createbucket" in actions_matching(action) for action in actions)
    if statement["Effect"] == "Allow" and may_create:
        return []
    arns = (one for one in listed(statement.get("Resource", [])) if one.startswith(BUCKET_ARN))
    names = {arn.removeprefix(BUCKET_ARN).partition("/")[0] for arn in arns}
    return sorted(filter(is_bucket_name, names))


def _unknown_accounts(
    store: StoreServices, users: Container[str], statement: Mapping[str, Any]
) -> Iterator[str]:
    """An account can be added later, so this is a warning. It is an error if a Deny misses one of the file's own users."""
    principals, own = statement.get("Principal", statement.get("NotPrincipal")), store.root.identity
    for name in listed(principals.get("AWS", [])) if isinstance(principals, dict) else ():
        if (found := _PRINCIPAL.fullmatch(name)) is None:
            continue
        account_id, resource = found[1], found[2] or "root"
        if account_id == own.account_id or store.has_account(account_id):
            continue
        text = (
            f"the principal {name} never matches, because the store has no account {account_id}. "
            f"For the store's own account, write {name.replace(account_id, own.account_id, 1)}"
        )
        is_declared = resource.startswith("user/") and resource.rpartition("/")[2] in users
        if is_declared and statement["Effect"] == "Deny" and "Principal" in statement:
            raise Conflict(text)
        yield text
