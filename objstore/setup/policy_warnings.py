"""Warnings about the statements in a setup file's policies that are valid, but cannot do what their author wanted."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final, NamedTuple

from objstore.model.errors import MalformedPolicy
from objstore.model.names import is_bucket_name
from objstore.policy.document import BUCKET_ARN, compile_bucket_policy, compile_identity_policy
from objstore.policy.enforceability import actions_matching, ineffective_grants, listed
from objstore.setup.file import compact_json
from objstore.setup.iam_records import name_in_arn
from objstore.setup.plan import Plan
from objstore.setup.problems import Conflict
from objstore.setup.schema import SetupFile
from objstore.setup.store_services import StoreServices

_PRINCIPAL: Final = re.compile(
    r"(?:arn:aws:(?:iam|sts)::)?(?P<account_id>[0-9]{12})(?::(?P<resource>.*))?", re.ASCII
)
"""Matches an account ID, and an ARN such as `arn:aws:iam::123456789012:user/amy`."""


class _DeclaredPolicy(NamedTuple):
    """A policy document, and where the file declares it."""

    place: str
    document: Any
    bucket_name: str = ""
    """The bucket of a bucket policy. It is empty for an identity's policy."""


async def review_policies(store: StoreServices, file: SetupFile, plan: Plan) -> None:
    """Add a warning to the plan for each statement with an ineffective grant, an unknown bucket or an unknown account."""
    # On a test server, an unknown account is never an error, because the production store may have it.
    declared_users = () if plan.is_for_tests else file.users
    for policy in _declared_policies(file):
        if not _is_valid(policy):
            continue  # The planner of its identity or bucket reports that.
        for number, statement in enumerate(listed(policy.document["Statement"])):
            warnings = list(ineffective_grants(statement))
            warnings += await _unknown_bucket_warnings(store, file, statement)
            with plan.problems.at(policy.place):
                warnings.extend(_unknown_account_warnings(store, declared_users, statement))
            for text in warnings:
                plan.warnings.append(f"{policy.place}, Statement[{number}]: {text}.")
        await asyncio.sleep(0)  # A large file must not block requests.


def _declared_policies(file: SetupFile) -> Iterator[_DeclaredPolicy]:
    """Yield every policy in the file: managed and inline policies, those of service accounts, and bucket policies."""
    for name, document in file.policies.items():
        yield _DeclaredPolicy(f"policies.{name}", document)
    for section in ("groups", "users"):
        for name, holder in getattr(file, section).items():
            for policy_name, document in holder.inline_policies.items():
                yield _DeclaredPolicy(f"{section}.{name}.inline_policies.{policy_name}", document)
    for name, account in file.service_accounts.items():
        if account.policy:
            yield _DeclaredPolicy(f"service_accounts.{name}.policy", account.policy)
    for name, bucket in file.buckets.items():
        if bucket.policy:
            yield _DeclaredPolicy(f"buckets.{name}.policy", bucket.policy, bucket_name=name)


def _is_valid(policy: _DeclaredPolicy) -> bool:
    """Return whether the document compiles, as a bucket policy if it has a bucket, and otherwise as an identity's policy."""
    try:
        text = compact_json(policy.document).encode()
        if policy.bucket_name:
            compile_bucket_policy(text, policy.bucket_name)
        else:
            compile_identity_policy(text)
    except (MalformedPolicy, RecursionError):
        return False
    return True


async def _unknown_bucket_warnings(
    store: StoreServices, file: SetupFile, statement: Mapping[str, Any]
) -> list[str]:
    """Return a warning for each bucket that a statement refers to, and that is neither declared nor present."""
    undeclared = [name for name in _buckets_that_must_exist(statement) if name not in file.buckets]
    missing = [name for name in undeclared if await store.registry.find(name) is None]
    return [f"the bucket {name} is not declared, and was not found" for name in missing]


def _buckets_that_must_exist(statement: Mapping[str, Any]) -> list[str]:
    """Return the buckets that a statement names without wildcards. The list is empty if the statement allows their creation."""
    actions = listed(statement.get("Action", "*"))
    covers_creation = any("s3:createbucket" in actions_matching(action) for action in actions)
    if statement["Effect"] == "Allow" and covers_creation:
        return []
    names = set()
    for resource in listed(statement.get("Resource", [])):
        if resource.startswith(BUCKET_ARN):
            name, _, _ = resource.removeprefix(BUCKET_ARN).partition("/")
            if is_bucket_name(name):  # A pattern is no valid name.
                names.add(name)
    return sorted(names)


def _unknown_account_warnings(
    store: StoreServices, declared_users: Container[str], statement: Mapping[str, Any]
) -> Iterator[str]:
    """Yield a warning for each principal of a statement whose account the store does not have, as in a policy from AWS.

    That is usually no error, because the account can be added later. But a Deny that names one of the `declared_users` under
    the wrong account would silently deny nothing, so it raises `Conflict`.
    """
    root_account_id = store.root.identity.account_id
    denies_its_principals = statement["Effect"] == "Deny" and "Principal" in statement
    for principal in _aws_principals(statement):
        match = _PRINCIPAL.fullmatch(principal)
        if match is None:
            continue
        account_id = match["account_id"]
        if account_id == root_account_id or store.has_account(account_id):
            continue
        corrected = principal.replace(account_id, root_account_id, 1)
        text = (
            f"the principal {principal} never matches, because the store has no account {account_id}. "
            f"For the store's own account, write {corrected}"
        )
        resource = match["resource"] or "root"
        is_declared_user = resource.startswith("user/") and name_in_arn(resource) in declared_users
        if is_declared_user and denies_its_principals:
            raise Conflict(text)
        yield text


def _aws_principals(statement: Mapping[str, Any]) -> list[str]:
    """Return the entries under "AWS" in a statement's Principal or NotPrincipal."""
    principals = statement.get("Principal", statement.get("NotPrincipal"))
    if not isinstance(principals, dict):
        return []  # The statement has no principal, or has "*".
    return list(listed(principals.get("AWS", [])))
