"""MinIO's dialect of the policy language: `admin:` actions, which are written without a resource.

A policy is converted when it is saved, so the stored text is valid AWS syntax that older releases can load.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

__all__ = ["is_admin_action", "with_admin_resources", "without_principals"]

_WITHOUT_RESOURCE: Final = ("admin:", "kms:")
_ALL_BUCKETS: Final = "arn:aws:s3:::*"


def is_admin_action(action: object) -> bool:
    """Tell whether an action pattern names actions of the MinIO admin API."""
    return isinstance(action, str) and action.lower().startswith("admin:")


def with_admin_resources(text: str) -> str:
    """Return a policy in which MinIO's admin statements apply to `*`. Any other text is returned unchanged."""
    return _rewritten(text, _with_resource) if "admin:" in text.lower() else text


def without_principals(text: str) -> str:
    """Remove `"Principal": "*"`, which MinIO tolerates in a user's policy because people copy it from bucket policies."""
    return _rewritten(text, _without_principal)


def _rewritten(text: str, convert: Callable[[dict[str, Any]], list[Any]]) -> str:
    try:
        document = json.loads(text, object_pairs_hook=_unique_members)
        written = _listed(document["Statement"])
    except (ValueError, RecursionError, LookupError, TypeError):
        return text  # the compiler reports what is wrong
    if not all(isinstance(statement, dict) for statement in written):
        return text
    statements = [part for statement in written for part in convert(statement)]
    if statements == written:
        return text
    return json.dumps({**document, "Statement": statements}, indent=2)


def _without_principal(statement: dict[str, Any]) -> list[Any]:
    if statement.get("Principal") not in ("*", {"AWS": "*"}, {"AWS": ["*"]}):
        return [statement]
    return [{name: value for name, value in statement.items() if name != "Principal"}]


def _with_resource(statement: dict[str, Any]) -> list[Any]:
    if "NotResource" in statement:
        return [statement]
    actions = _listed(statement.get("Action", []))
    admin = [one for one in actions if _takes_no_resource(one)]
    resources = _listed(statement.get("Resource", []))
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


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(dict(pairs)) != len(pairs):
        raise ValueError("duplicate member")
    return dict(pairs)
