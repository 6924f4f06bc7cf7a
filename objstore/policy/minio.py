"""MinIO's dialect of the policy language: `admin:` actions, which are written without a resource.

A policy is converted when it is saved, so the stored text is valid AWS syntax that older releases can load.
"""

from __future__ import annotations

import json
from typing import Any, Final

__all__ = ["is_admin_action", "with_admin_resources"]

_WITHOUT_RESOURCE: Final = ("admin:", "kms:")
_ALL_BUCKETS: Final = "arn:aws:s3:::*"


def is_admin_action(action: object) -> bool:
    """Tell whether an action pattern names actions of the MinIO admin API."""
    return isinstance(action, str) and action.lower().startswith("admin:")


def with_admin_resources(text: str) -> str:
    """Return a policy in which MinIO's admin statements apply to `*`. Any other text is returned unchanged."""
    if "admin:" not in text.lower():
        return text
    try:
        document = json.loads(text, object_pairs_hook=_unique_members)
        written = _listed(document["Statement"])
    except (ValueError, RecursionError, LookupError, TypeError):
        return text  # the compiler reports what is wrong
    statements = [part for statement in written for part in _converted(statement)]
    if statements == written:
        return text
    return json.dumps({**document, "Statement": statements}, indent=2)


def _converted(statement: Any) -> list[Any]:
    if not isinstance(statement, dict) or "NotResource" in statement:
        return [statement]
    actions = _listed(statement.get("Action", []))
    admin = [one for one in actions if str(one).lower().startswith(_WITHOUT_RESOURCE)]
    resources = _listed(statement.get("Resource", []))
    # MinIO ignores the resource of an admin action. An Allow that names particular buckets is not widened.
    is_global = not resources or _ALL_BUCKETS in resources or statement.get("Effect") == "Deny"
    is_kms_key = bool(resources) and not any(map(is_admin_action, admin))
    if not admin or "*" in resources or not is_global or is_kms_key:
        return [statement]
    converted = {**statement, "Action": admin, "Resource": ["*"]}
    others = [one for one in actions if one not in admin]
    if not others:
        return [converted]
    converted.pop("Sid", None)
    return [{**statement, "Action": others}, converted]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(dict(pairs)) != len(pairs):
        raise ValueError("duplicate member")
    return dict(pairs)
