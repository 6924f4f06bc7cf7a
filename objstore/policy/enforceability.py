"""Enforceability checks: verify that a well-formed statement can be enforced as it is written.

Each check yields (element name, message) for a part that this server would ignore: a condition key, variable or principal
that it does not evaluate, or a Deny that no request can match. Such a policy is rejected when it is saved. Older releases
did store such policies, and those still load.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, TypeAlias

from objstore.policy.condition_keys import MULTIVALUED_KEYS, actions_with, claim_prefixes, is_claim
from objstore.policy.conditions import Condition
from objstore.policy.patterns import Patterns, no_values, variables_in
from objstore.policy.statement import EVERYONE, Statement
from objstore.policy.vocabulary import BUCKET_ACTIONS, KNOWN_ACTIONS, OBJECT_ACTIONS, SERVED_ACTIONS

__all__ = ["actions_matching", "fits", "ineffective_grants", "listed", "unenforceable_parts"]

_Finding: TypeAlias = tuple[str, str]
_S3_ARN: Final = "arn:aws:s3:::"
_ARN_HINT: Final = f"Use {_S3_ARN}BUCKET for a bucket and {_S3_ARN}BUCKET/* for its objects"
_STORAGE_ACTIONS: Final = BUCKET_ACTIONS | OBJECT_ACTIONS
_ALIASED_ACTIONS: Final = frozenset(one for one in SERVED_ACTIONS if one.startswith("iam:"))
"""The IAM actions for which MinIO's `admin:` actions are aliases.

A statement that names an `admin:` action may use the condition keys of these IAM actions.
"""
_SERVICES: Final = ("s3:", "iam:", "sts:", "objstore:")
_NAMED_PRINCIPAL: Final = re.compile(
    r"arn:aws:(?:iam::[0-9]{12}:(?:root|(?:user|role)/[^*?$]+)|sts::[0-9]{12}:assumed-role/[^*?$/]+/[^*?$/]+)"
)
_OIDC_PROVIDER: Final = re.compile(r"arn:aws:iam::[0-9]{12}:oidc-provider/[^*?$]+")


def listed(value: Any) -> list[Any]:
    """Wrap a value in a list unless it is one already, because the policy language allows a single value in place of a list."""
    return value if isinstance(value, list) else [value]


@lru_cache(maxsize=1024)
def actions_matching(pattern: str) -> frozenset[str]:
    patterns = Patterns([pattern], folds_case=True)
    return frozenset(action for action in KNOWN_ACTIONS if patterns.matches(action, no_values))


def fits(action: str, resources: Sequence[str]) -> bool:
    """Return whether an S3 action can apply to any of the resource ARNs. For example, an object action needs an object ARN."""
    actions = actions_matching(action)
    has_bucket = any("/" not in resource for resource in resources)
    has_objects = any("/" in resource or resource.endswith("*") for resource in resources)
    return (has_bucket and not actions.isdisjoint(BUCKET_ACTIONS)) or (
        has_objects and not actions.isdisjoint(OBJECT_ACTIONS)
    )


def unenforceable_parts(
    written: Mapping[str, Any], statement: Statement, *, has_variables: bool, is_trust: bool
) -> Iterator[_Finding]:
    """Yield (element name, message) for each part of a policy statement that this server could not enforce.

    `written` is the statement's JSON, and `statement` is its compiled form. `is_trust` means that it is in a trust policy.
    """
    yield from _principals(written, statement, is_trust=is_trust)
    yield from _actions(written, statement)
    named = frozenset().union(*map(actions_matching, _texts(written, "Action")))
    actions = SERVED_ACTIONS - named if statement.excludes_actions else SERVED_ACTIONS & named
    if statement.aliases is not None:
        actions |= _ALIASED_ACTIONS
    if not actions:
        return  # only other services, such as KMS, which have their own condition keys
    element = "NotResource" if statement.excludes_resources else "Resource"
    yield from _variables(element, _texts(written, "Resource"), has_variables=has_variables)
    if not (statement.is_allow or statement.excludes_actions or statement.excludes_resources):
        yield from _denied_resources(written)
    issuers = _issuers(statement)
    keys = [
        (f"Condition.{operator}.{key}", key, listed(values))
        for operator, block in written.get("Condition", {}).items()
        for key, values in block.items()
    ]
    for (element, key, values), condition in zip(keys, statement.conditions, strict=True):
        if not condition.key.startswith(issuers):
            for problem in _key(key, condition, actions, is_allow=statement.is_allow):
                yield element, problem
            if issuers and is_claim(condition.key):
                yield element, f"The claim {key} is not from a provider that the statement names"
        yield from _variables(element, values, has_variables=has_variables)


def ineffective_grants(written: Mapping[str, Any]) -> Iterator[str]:
    """Yield a message for each action of a valid Allow that matches no request. AWS saves such a statement, and so do we."""
    if written["Effect"] != "Allow":
        return
    resources = [form for text in _texts(written, "Resource") for form in _s3_forms(text)]
    for action in listed(written.get("Action", [])):
        matching = actions_matching(action)
        if action.lower().startswith(_SERVICES) and not matching:
            yield f"the Allow has the unknown action {action}"
        is_storage = matching and matching <= _STORAGE_ACTIONS and "Resource" in written
        if is_storage and not fits(action, resources):
            yield f"the Allow of {action} matches none of its resources. {_ARN_HINT}"


def _texts(written: Mapping[str, Any], name: str) -> list[str]:
    return listed(written[name] if name in written else written[f"Not{name}"])


def _principals(
    written: Mapping[str, Any], statement: Statement, *, is_trust: bool
) -> Iterator[_Finding]:
    element = "NotPrincipal" if statement.excludes_principals else "Principal"
    if statement.excludes_principals and (is_trust or statement.is_allow):
        yield element, "NotPrincipal is only supported with Deny in a bucket policy"
    principals = written.get(element)
    for kind, values in principals.items() if isinstance(principals, dict) else ():
        for value in listed(values):
            if kind == "Service":
                # No other AWS service sends requests here, so it is harmless that an Allow or `NotPrincipal` never matches one.
                is_ours = not is_trust and value in {"logging.s3.amazonaws.com", "s3.amazonaws.com"}
                is_supported = is_ours or statement.is_allow or statement.excludes_principals
            elif kind == "Federated":
                is_supported = is_trust and _OIDC_PROVIDER.fullmatch(value) is not None
            else:
                is_arn = value != EVERYONE and value.startswith("arn:")
                is_supported = not is_arn or _NAMED_PRINCIPAL.fullmatch(value) is not None
            if not is_supported:
                yield f"{element}.{kind}", f"No request can come from the principal {value}"


def _actions(written: Mapping[str, Any], statement: Statement) -> Iterator[_Finding]:
    """Report unknown action names in a Deny's `Action` or an Allow's `NotAction`, where a typo would grant extra access."""
    if statement.is_allow != statement.excludes_actions:
        return
    for action in _texts(written, "Action"):
        if action.lower().startswith(_SERVICES) and not actions_matching(action):
            element = "NotAction" if statement.excludes_actions else "Action"
            yield element, f"Unknown action {action}"


def _denied_resources(written: Mapping[str, Any]) -> Iterator[_Finding]:
    """Report each S3 action of a Deny that fits none of its resources, such as an object action with only bucket ARNs."""
    resources = [form for text in _texts(written, "Resource") for form in _s3_forms(text)]
    for action in _texts(written, "Action"):
        is_storage = action != "*" and not actions_matching(action).isdisjoint(_STORAGE_ACTIONS)
        if is_storage and not fits(action, resources):
            yield (
                "Resource",
                f"This Deny can never apply: none of its resources is valid for {action}. {_ARN_HINT}",
            )


def _s3_forms(resource: str) -> list[str]:
    """Return example bucket and object ARNs that a resource pattern could match; none if the pattern is for another service."""
    literal, *rest = re.split(r"[*?$]", resource, maxsplit=1)
    if not (literal.startswith(_S3_ARN) or (rest and _S3_ARN.startswith(literal))):
        return []
    if "/" in literal or not rest:
        return [literal]
    return [literal, f"{literal}/"]


def _key(
    key: str, condition: Condition, actions: frozenset[str], *, is_allow: bool
) -> Iterator[str]:
    carriers = actions_with(condition.key)
    if carriers is None or "${" in key:
        yield f"Policy has an invalid condition key: {key} is not supported"
    elif not is_allow and carriers.isdisjoint(actions) and not condition.holds(no_values):
        yield f"This Deny can never apply: none of its actions has the condition key {key}"


def _issuers(statement: Statement) -> tuple[str, ...]:
    """Return the condition key prefix `<issuer>:` of each OIDC provider that a statement names as a principal.

    The result is empty if any of the statement's principals is not an OIDC provider.
    """
    names = statement.principals or ()
    if not all(map(_OIDC_PROVIDER.fullmatch, names)):
        return ()
    return tuple(prefix for name in names for prefix in claim_prefixes(name.partition("/")[2]))


def _variables(element: str, values: Sequence[Any], *, has_variables: bool) -> Iterator[_Finding]:
    for value in values:
        for name in variables_in(value) if isinstance(value, str) else ():
            is_known = actions_with(name) is not None and name not in MULTIVALUED_KEYS
            if not has_variables:
                if is_known:
                    yield element, f'The variable ${{{name}}} needs "Version": "2012-10-17"'
            elif name == "${":
                yield element, f"A variable in {value} has no closing brace"
            elif not is_known:
                yield element, f"The policy variable ${{{name}}} is not supported"
