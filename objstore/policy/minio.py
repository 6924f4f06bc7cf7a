"""Converts policies from MinIO's dialect of the policy language to AWS syntax.

MinIO's `admin:` actions are written without a resource, so this module adds one. The module `minio_statements` rewrites the S3
statements that MinIO interprets differently.

A policy is converted when it is saved, so the stored text is valid AWS syntax that older releases can load.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from objstore.model.limits import BUCKET_POLICY_BYTES_MAX
from objstore.policy.enforceability import listed
from objstore.policy.loose import tidy_policy
from objstore.policy.minio_actions import covered
from objstore.policy.minio_statements import missing_buckets, restricted_statements

__all__ = [
    "ALLOWS_NOTHING",
    "buckets_without_allow",
    "from_minio",
    "is_admin_action",
    "lost_permissions",
    "permitted_name",
    "session_policy_from_minio",
    "substitute_name",
    "with_admin_resources",
]

ALLOWS_NOTHING: Final = {"Effect": "Allow", "Action": ["s3:GetObject"], "NotResource": ["*"]}
"""A statement that allows nothing. It is used if a conversion removes all statements, because a policy needs at least one."""
_WITHOUT_RESOURCE: Final = ("admin:", "kms:")
_ALL_BUCKETS: Final = "arn:aws:s3:::*"


def permitted_name(name: str) -> str:
    """Reduce the name of a policy or group to what IAM permits."""
    return re.sub(r"[^\w+=,.@-]", "-", name, flags=re.ASCII)[:128]


def substitute_name(name: str) -> str:
    """Return the name of an imported policy or group that cannot keep its own. The digest prevents collisions."""
    digest = hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()
    return f"{permitted_name(name)[:111]}-{digest[:16]}"


def is_admin_action(action: object) -> bool:
    return isinstance(action, str) and action.lower().startswith("admin:")


def with_admin_resources(text: str) -> str:
    """Return the policy text with `Resource` set to `*` for MinIO's `admin:` actions, because MinIO ignores their resource.

    An Allow statement that names specific buckets is left unchanged.
    """
    return _rewritten(text, _with_resource) if "admin:" in text.lower() else text


def from_minio(text: str) -> str:
    """Convert a policy from MinIO's dialect to valid AWS syntax. Text that needs no conversion is returned unchanged."""
    for convert in (partial(_with_unique_sid, set()), _without_principal, _with_resource):
        text = _rewritten(text, convert)
    document = _parsed(text)
    # No API accepts a policy of this size, so its conversion would only take time.
    if document is None or len("".join(text.split())) > BUCKET_POLICY_BYTES_MAX:
        return text
    converted = dict(document)
    written = listed(document["Statement"])
    if (statements := restricted_statements(written)[0]) != written:
        converted["Statement"] = statements or [ALLOWS_NOTHING]
    if "ID" in document and "Id" not in document:
        converted["Id"] = converted.pop("ID")
    if document.get("Version") == "":
        converted["Version"] = "2012-10-17"
    return text if converted == document else json.dumps(converted, indent=2)


def session_policy_from_minio(text: str) -> str:
    """Convert a loosely written session policy to compact AWS syntax. One without statements allows nothing."""
    if (document := _parsed(from_minio(tidy_policy(text)))) is None:
        return text
    document["Statement"] = document["Statement"] or [ALLOWS_NOTHING]
    return json.dumps(document, separators=(",", ":"))


def lost_permissions(text: str) -> list[str]:
    """Return a warning for each statement whose conversion by `from_minio` can deny requests that its author meant to allow."""
    document = _parsed(text)
    return restricted_statements(listed(document["Statement"]))[1] if document else []


def buckets_without_allow(text: str) -> list[str]:
    """Return the ARN of each bucket that a policy lets a client list on MinIO, but not on this server.

    This happens if the policy allows `s3:ListBucket` on `BUCKET/*`, but not on `BUCKET` itself.
    """
    resources = [
        resource
        for statement in listed(json.loads(text)["Statement"])
        if statement["Effect"] == "Allow"
        and "s3:listbucket" in covered(_texts(statement, "Action"))
        for resource in _texts(statement, "Resource")
    ]
    return [] if {"*", _ALL_BUCKETS} & set(resources) else missing_buckets(resources)


def _parsed(text: str) -> dict[str, Any] | None:
    """Parse a policy document. Return None if it is malformed, because the policy compiler will report that error later."""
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
