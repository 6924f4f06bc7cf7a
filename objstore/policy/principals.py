"""Principal binding: ties the user and role names in a policy to the IDs that they had when the policy was saved.

A name can be reused after its user or role is deleted, but an ID cannot. Statements therefore match on the ID, as on AWS, and do
not apply to a new user or role of the same name.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

import msgspec

from objstore.policy.statement import Policy

__all__ = ["bind_principals", "names_in", "renamed"]


def names_in(policy: Policy) -> frozenset[str]:
    return frozenset().union(*(statement.principals or () for statement in policy.statements))


def bind_principals(policy: Policy, ids: Iterable[tuple[str, str]]) -> Policy:
    """Return the policy with the user and role names in `Principal` replaced by their IDs. Names without a known ID are kept."""
    known = dict(ids)
    if not known:
        return policy
    statements = tuple(
        statement
        if statement.principals is None
        else msgspec.structs.replace(
            statement, principals=frozenset(known.get(name, name) for name in statement.principals)
        )
        for statement in policy.statements
    )
    return replace(policy, statements=statements)


def renamed(text: str, names: Mapping[str, str]) -> str:
    """Return the policy text with each `AWS` principal replaced according to the mapping `names`."""
    if not names:
        return text
    document = json.loads(text)
    found = document["Statement"]
    for statement in found if isinstance(found, list) else [found]:
        for element in ("Principal", "NotPrincipal"):
            principals = statement.get(element)
            if isinstance(principals, dict) and "AWS" in principals:
                principals["AWS"] = _renamed(principals["AWS"], names)
    return json.dumps(document)


def _renamed(value: Any, names: Mapping[str, str]) -> Any:
    if isinstance(value, list):
        return [names.get(name, name) for name in value]
    return names.get(value, value)
