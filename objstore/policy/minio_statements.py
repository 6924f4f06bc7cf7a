"""Rewrites policy statements that were written for MinIO, so that they allow only what both MinIO and AWS would allow.

A rewritten Allow never matches more requests than before, and a rewritten Deny never matches fewer. The guarantee therefore also
holds for any combination of converted policies. Malformed statements are left for the policy compiler to reject.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from typing import Any, Final, TypeAlias

from objstore.policy.enforceability import listed
from objstore.policy.minio_actions import (
    covered,
    narrowed_actions,
    spelled,
    widened_actions,
    without_actions,
)
from objstore.policy.minio_conditions import (
    Clause,
    block_of,
    clauses_of,
    on_minio,
    restricted,
    with_minio_variables,
)
from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS, SERVED_ACTIONS

__all__ = [
    "Widening",
    "Written",
    "actions_of",
    "element_of",
    "minio_restrictions",
    "missing_buckets",
    "restricted_statements",
    "wider_deny",
]

Written: TypeAlias = dict[str, Any]
"""A policy statement as parsed from JSON, before it is compiled."""
Widening: TypeAlias = Callable[[Written], list[Written]]
"""Returns the statements that take the place of a valid one in MinIO's dialect."""

_ARN: Final = "arn:aws:s3:::"
_ON_BUCKETS: Final = BUCKET_ACTIONS | {"s3:createbucket", "s3:listallmybuckets"}
_WHOLE_BUCKET: Final = re.compile(r"(arn:aws:s3:::(?:[^/$]|\$\{[^}]*\}){1,128})[/?]\**")
_BUCKET_WILDCARD: Final = re.compile(r"arn:aws:s3:::(?=[^*?]*[*?])[^/]*[^/*]")


def restricted_statements(written: list[Written]) -> tuple[list[Written], list[str]]:
    """Rewrite policy statements so that they allow only what both MinIO and AWS would allow.

    Return the new statements and a list of warnings. A statement gets a warning if the rewrite removed it, reduced the actions or
    resources that it permits, or changed its conditions.
    """
    allowed: dict[str, set[str]] = {}
    for statement in filter(_is_well_formed, written):
        if statement["Effect"] == "Allow":
            allowed.setdefault(_scope(statement), set()).update(actions_of(statement))
    converted, messages = [], []
    for number, statement in enumerate(written, 1):
        if not _is_well_formed(statement):
            converted.append(statement)
            continue
        widened = _widened(statement)
        narrowed = _narrowed(widened, allowed.get(_scope(statement), set()))
        parts = _with_conditions(narrowed) if narrowed else []
        converted += [one for one in parts if one == statement or one not in written]
        if parts != [widened]:
            element = "Condition" if narrowed == widened else "actions or resources"
            outcome = "was made stricter" if parts else "was removed"
            messages.append(
                f"statement {number} {outcome}, because MinIO reads its {element} differently"
            )
    return converted, messages


def minio_restrictions(statement: Written) -> list[Written]:
    """Widen all restrictions, for a policy that MinIO would apply to the same request. What an Allow names stays allowed."""
    if statement["Effect"] == "Allow":
        return [_widened(statement)]
    return [statement, *(one for one in restricted_statements([statement])[0] if one != statement)]


def wider_deny(statement: Written) -> list[Written]:
    """Widen only a Deny's actions and resources, for a policy whose conditions and variables may be written for AWS."""
    if statement["Effect"] == "Deny" and "Action" in statement:
        statement = _with(
            statement, "Action", widened_actions(listed(statement["Action"]), has_alias=False)
        )
    if statement["Effect"] == "Deny" and "Resource" in statement and _is_on_buckets(statement):
        resources = listed(statement["Resource"])
        statement = _with(statement, "Resource", resources + missing_buckets(resources))
    return [statement]


def missing_buckets(resources: list[str]) -> list[str]:
    """Return the bucket's ARN for each pattern such as `BUCKET/*` in `resources`, unless that ARN is already in the list.

    On MinIO, `BUCKET/*` also covers the bucket itself, because MinIO appends a slash to a bucket's name before matching. On AWS
    it covers only the objects.
    """
    buckets, present = [], set(resources)
    for resource in resources:
        found = _WHOLE_BUCKET.fullmatch(resource)
        while found and found[1] not in present:
            buckets.append(found[1])
            present.add(found[1])
            found = _WHOLE_BUCKET.fullmatch(found[1])
    return buckets


def element_of(statement: Written, name: str) -> str:
    """Return `name` (such as `Action`) if the statement has that element, and otherwise its negated form (`NotAction`)."""
    return name if name in statement else f"Not{name}"


def actions_of(statement: Written) -> frozenset[str]:
    named = covered(listed(statement[element_of(statement, "Action")]))
    return named if "Action" in statement else SERVED_ACTIONS - named


def _is_well_formed(statement: Written) -> bool:
    for name in ("Action", "Resource"):
        texts = listed(statement.get(element_of(statement, name))) or [None]
        if {name, f"Not{name}"} <= statement.keys() or not all(
            isinstance(one, str) for one in texts
        ):
            return False
    try:
        clauses_of(statement)
    except ValueError:
        return False
    return statement.get("Effect") in ("Allow", "Deny")


def _scope(statement: Written) -> str:
    element = element_of(statement, "Resource")
    resources = sorted(listed(statement[element]))
    return json.dumps([statement["Effect"], element, resources, sorted(clauses_of(statement))])


def _is_on_buckets(statement: Written) -> bool:
    """Return whether a statement belongs to an identity policy and covers a bucket-level action.

    If so, MinIO appends a slash to the bucket's name (`BUCKET/`) before matching it against the statement's resources.
    """
    return element_of(statement, "Principal") not in statement and not actions_of(
        statement
    ).isdisjoint(_ON_BUCKETS)


def _widened(statement: Written) -> Written:
    """Extend a statement's restrictions, so that they match on this server everything that they match on MinIO.

    The restrictions are a Deny's `Action` and `Resource`, and an Allow's `NotAction` and `NotResource`.
    """
    is_deny = statement["Effect"] == "Deny"
    action, resource = ("Action", "Resource") if is_deny else ("NotAction", "NotResource")
    if action in statement:
        actions = widened_actions(listed(statement[action]))
        if not is_deny and any(one.startswith("admin:") for one in actions):
            actions += [one for one in ("iam:*", "objstore:*") if one not in actions]
        statement = _with(statement, action, actions)
    if resource in statement:
        resources = [with_minio_variables(one, grants=False) for one in listed(statement[resource])]
        if _is_on_buckets(statement):
            resources += missing_buckets(resources)
            # On MinIO, the ARN for all buckets also covers server-level actions, which need the resource `*` here.
            is_on_server = "NotAction" in statement or "*" in listed(statement["Action"])
            if is_on_server and f"{_ARN}*" in resources and "*" not in resources:
                resources.append("*")
        statement = _with(statement, resource, resources)
    return statement


def _narrowed(statement: Written, also_allowed: AbstractSet[str]) -> Written | None:
    """Reduce the parts of a statement that permit access, so that they match no more on this server than they do on MinIO.

    These parts are an Allow's `Action` and `Resource`, and a Deny's `NotAction` and `NotResource`. `also_allowed` has the actions
    that the policy allows with the same resources and conditions. Return None if an Allow is left without actions or resources.
    """
    is_allow = statement["Effect"] == "Allow"
    action, resource = ("Action", "Resource") if is_allow else ("NotAction", "NotResource")
    if action in statement:
        statement = _with(
            statement, action, narrowed_actions(listed(statement[action]), also_allowed)
        )
    if resource in statement:
        resources = [with_minio_variables(one, grants=True) for one in listed(statement[resource])]
        if _is_on_buckets(statement):
            resources = _without_unmatched_buckets(resources)
        statement = _with(statement, resource, resources)
    for name in (action, resource):
        if statement.get(name) == []:
            if is_allow:
                return None
            statement = _without(statement, name) | {name.removeprefix("Not"): ["*"]}
    return statement


def _without_unmatched_buckets(resources: list[str]) -> list[str]:
    """Rewrite or drop resource patterns such as `*-logs`, so that on this server they match only objects, as they do on MinIO.

    Such a pattern never matches a bucket on MinIO, because MinIO appends a slash to the bucket's name before matching.
    """
    kept, present = [], set(resources)
    for resource in resources:
        if f"{resource}/*" in present or not _BUCKET_WILDCARD.fullmatch(resource):
            kept.append(resource)
        elif "*" in resource:
            kept.append(resource.replace("*", "*/*", 1))
    return kept


def _with_conditions(statement: Written) -> list[Written]:
    """Rewrite a statement's conditions so that the statement allows only what both MinIO and this server would allow.

    Return a list of statements. An object action is split off into another statement if it needs different conditions, as
    `s3:PutObject` does when a condition tests the object's existing tags.
    """
    is_allow = statement["Effect"] == "Allow"
    clauses = [
        new
        for old in clauses_of(statement)
        for new in restricted(old, is_allow=is_allow, is_anonymous="Principal" in statement)
    ]
    resources = listed(statement.get("Resource", "*"))
    has_objects = any(letter in resource for resource in resources for letter in "/*?")
    differing: dict[tuple[Clause, ...] | None, set[str]] = {}
    for action in sorted(actions_of(statement) & OBJECT_ACTIONS) if clauses and has_objects else ():
        seen = on_minio(clauses, action, is_allow=is_allow)
        if is_allow and (seen is None or not set(seen) <= set(clauses)):
            differing.setdefault(seen and (*clauses, *seen), set()).add(action)
        elif not is_allow and seen is not None and not set(seen) >= set(clauses):
            differing.setdefault(seen, set()).add(action)
    parts = []
    for seen, actions in differing.items():
        if seen is not None:
            part = _without(statement, "Sid", "NotAction") | {"Action": spelled(actions)}
            parts += _with_clauses(_widened(part), list(seen))
    if is_allow and differing:
        patterns = listed(statement.get("Action") or spelled(actions_of(statement)))
        remaining = without_actions(patterns, set().union(*differing.values()))
        statement = _without(statement, "NotAction") | {"Action": remaining}
    return _with_clauses(statement, clauses) + parts


def _with_clauses(statement: Written, clauses: list[Clause]) -> list[Written]:
    """Replace a statement's conditions with `clauses`. Return a list of that one statement, or [] if it has no actions.

    Also return [] for an Allow in which two clauses share an operator and key. A `Condition` element can hold only one of
    the two, so that Allow would grant too much.
    """
    if set(clauses) != set(clauses_of(statement)):
        block = {"Condition": block_of(clauses)} if clauses else {}
        statement = _without(statement, "Condition") | block
    is_too_wide = statement["Effect"] == "Allow" and set(clauses) != set(clauses_of(statement))
    return [] if is_too_wide or statement.get("Action") == [] else [statement]


def _with(statement: Written, name: str, values: list[str]) -> Written:
    return statement if values == listed(statement[name]) else statement | {name: values}


def _without(statement: Written, *names: str) -> Written:
    return {name: value for name, value in statement.items() if name not in names}
