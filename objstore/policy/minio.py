"""MinIO's dialect of the policy language.

`admin:` actions are written without a resource. An object action also stands for the action on versions, and `BUCKET/*` also for
the bucket. The conversion keeps that wider meaning only where it restricts: it never extends S3 permissions.

A policy is converted when it is saved, so the stored text is valid AWS syntax that older releases can load.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from objstore.policy.enforceability import actions_matching, listed
from objstore.policy.vocabulary import BUCKET_ACTIONS

__all__ = ["buckets_without_allow", "from_minio", "is_admin_action", "with_admin_resources"]

_WITHOUT_RESOURCE: Final = ("admin:", "kms:")
_ALL_BUCKETS: Final = "arn:aws:s3:::*"
_ON_BUCKETS: Final = BUCKET_ACTIONS | {"s3:createbucket"}
_WHOLE_BUCKET: Final = re.compile(r"(arn:aws:s3:::(?:[^/$]|\$\{[^}]*\})+)/\**")
_VERSION_ACTIONS: Final = {
    f"s3:{verb}Object{part}".lower(): f"s3:{verb}ObjectVersion{part}"
    for verb, parts in (
        ("Get", ("", "Acl", "Attributes", "Tagging")),
        ("Put", ("Acl", "Tagging")),
        ("Delete", ("", "Tagging")),
    )
    for part in parts
}


def is_admin_action(action: object) -> bool:
    return isinstance(action, str) and action.lower().startswith("admin:")


def with_admin_resources(text: str) -> str:
    """Return the policy text with `Resource` set to `*` in statements on MinIO's `admin:` actions, which take no resource."""
    return _rewritten(text, _with_resource) if "admin:" in text.lower() else text


def from_minio(text: str) -> str:
    """Convert a policy from MinIO's dialect to valid AWS syntax. Text that needs no conversion is returned unchanged."""
    with_unique_sid = partial(_with_unique_sid, set())
    for convert in (with_unique_sid, _without_principal, _with_resource, _with_wider_restrictions):
        text = _rewritten(text, convert)
    document = _parsed(text)
    if document is None or "ID" not in document or "Id" in document:
        return text
    renamed = {"Id" if name == "ID" else name: value for name, value in document.items()}
    return json.dumps(renamed, indent=2)


def buckets_without_allow(text: str) -> list[str]:
    """Return the ARNs of the buckets whose `s3:ListBucket` Allow names only `BUCKET/*`. That works in MinIO, but not here."""
    resources = [
        resource
        for statement in listed(json.loads(text)["Statement"])
        if statement["Effect"] == "Allow" and "s3:listbucket" in _actions(statement, "Action")
        for resource in _texts(statement, "Resource")
    ]
    return [] if {"*", _ALL_BUCKETS} & set(resources) else _missing_buckets(resources)


def _parsed(text: str) -> dict[str, Any] | None:
    """Parse a policy document, or return None if it is malformed. The compiler reports the error later."""
    try:
        document: dict[str, Any] = json.loads(text, object_pairs_hook=_unique_members)
        written = listed(document["Statement"])
    except (ValueError, RecursionError, LookupError, TypeError):
        return None
    return document if all(isinstance(statement, dict) for statement in written) else None


def _rewritten(text: str, convert: Callable[[dict[str, Any]], list[Any]]) -> str:
    document = _parsed(text)
    if document is None:
        return text
    written = listed(document["Statement"])
    statements = [part for statement in written for part in convert(statement)]
    if statements == written:
        return text
    return json.dumps({**document, "Statement": statements}, indent=2)


def _with_unique_sid(seen: set[str], statement: dict[str, Any]) -> list[Any]:
    """Remove a statement's `Sid` if an earlier statement has the same one. MinIO accepts duplicates, but AWS does not."""
    sid = statement.get("Sid")
    if not isinstance(sid, str) or not sid:
        return [statement]
    if sid in seen:
        return [{name: value for name, value in statement.items() if name != "Sid"}]
    seen.add(sid)
    return [statement]


def _without_principal(statement: dict[str, Any]) -> list[Any]:
    """Remove `"Principal": "*"`, which MinIO tolerates in identity policies because users copy it from bucket policies."""
    if statement.get("Principal") not in ("*", {"AWS": "*"}, {"AWS": ["*"]}):
        return [statement]
    return [{name: value for name, value in statement.items() if name != "Principal"}]


def _with_wider_restrictions(statement: dict[str, Any]) -> list[Any]:
    """Make a Deny, or an Allow's `NotAction` and `NotResource`, restrict as much as it does in MinIO.

    There, an object action also covers the action on versions, and `BUCKET/*` also covers the bucket, so both are added.
    """
    negation = "" if statement.get("Effect") == "Deny" else "Not"
    action, resource = f"{negation}Action", f"{negation}Resource"
    named = _actions(statement, action)
    added = {
        action: [
            on_version
            for on_object, on_version in _VERSION_ACTIONS.items()
            if on_object in named and on_version.lower() not in named
        ]
    }
    if "NotAction" in statement or _actions(statement, "Action") & _ON_BUCKETS:
        added[resource] = _missing_buckets(_texts(statement, resource))
    changes = {name: [*listed(statement[name]), *more] for name, more in added.items() if more}
    return [statement | changes]


def _missing_buckets(resources: list[str]) -> list[str]:
    """For each resource `BUCKET/*` in the list, return the ARN of the bucket itself, unless the list already has it."""
    buckets = (found[1] for found in map(_WHOLE_BUCKET.fullmatch, resources) if found)
    present = set(resources)
    return [bucket for bucket in dict.fromkeys(buckets) if bucket not in present]


def _actions(statement: dict[str, Any], name: str) -> frozenset[str]:
    return frozenset().union(*map(actions_matching, _texts(statement, name)))


def _texts(statement: dict[str, Any], name: str) -> list[str]:
    return [one for one in listed(statement.get(name, [])) if isinstance(one, str)]


def _with_resource(statement: dict[str, Any]) -> list[Any]:
    if "NotResource" in statement:
        return [statement]
    actions = listed(statement.get("Action", []))
    admin = [one for one in actions if _takes_no_resource(one)]
    resources = listed(statement.get("Resource", []))
    # MinIO ignores the resource of an admin action. An Allow that names particular buckets is not widened.
    is_global = not resources or _ALL_BUCKETS in resources or statement.get("Effect") == "Deny"
    is_kms_key = bool(resources) and not any(map(is_admin_action, admin))
    if not admin or "*" in resources or not is_global or is_kms_key:
        return [statement]
    converted = {**statement, "Action": admin, "Resource": ["*"]}
    others = [one for one in actions if not _takes_no_resource(one)]
    if not others:
        return [converted]
    converted.pop("Sid", None)
    return [{**statement, "Action": others}, converted]


def _takes_no_resource(action: object) -> bool:
    return isinstance(action, str) and action.lower().startswith(_WITHOUT_RESOURCE)


def _unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(dict(pairs)) != len(pairs):
        raise ValueError("duplicate member")
    return dict(pairs)
