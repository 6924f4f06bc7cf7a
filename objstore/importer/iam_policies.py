"""Comparison and validation of the policies in an IAM export. Pure."""

from __future__ import annotations

import json
from typing import Any, Final

from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.importer.records import ItemError
from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_identity_policy, require_supported
from objstore.policy.enforceability import listed
from objstore.policy.minio import (
    ALLOWS_NOTHING,
    buckets_without_allow,
    from_minio,
    lost_permissions,
)

__all__ = ["MINIO_POLICIES", "converted", "grants", "is_built_in", "is_stock", "warnings_for"]

_STOCK_ACTIONS: Final = {
    "consoleAdmin": {"admin:*", "s3:*"},
    "diagnostics": {"admin:Prometheus", "admin:ServerInfo", "admin:ServerTrace"},
}
"""What these built-in policies allow in every release of MinIO. Their other actions vary."""
MINIO_POLICIES: Final[dict[str, dict[str, Any]]] = {
    name: {
        "Version": "2012-10-17",
        "Statement": [
            {"Effect": "Allow", "Action": sorted(actions), "Resource": ["arn:aws:s3:::*"]}
        ],
    }
    for name, actions in {
        **_STOCK_ACTIONS,
        "readonly": {"s3:GetBucketLocation", "s3:GetObject"},
        "readwrite": {"s3:*"},
        "writeonly": {"s3:PutObject"},
    }.items()
}
"""The built-in policies, which are on MinIO's drives only if an operator has replaced them."""


def converted(document: dict[str, Any]) -> dict[str, Any]:
    """Return a policy in AWS syntax. Raises `ItemError` if it cannot be enforced."""
    text = from_minio(
        json.dumps(document | {"Statement": document.get("Statement") or [ALLOWS_NOTHING]})
    )
    try:
        require_supported(compile_identity_policy(text.encode()))
    except MalformedPolicy as error:
        raise ItemError(f"{error.message} ({error.detail['detail']})") from error
    result: dict[str, Any] = json.loads(text)
    return result


def warnings_for(document: dict[str, Any]) -> list[str]:
    warnings = lost_permissions(json.dumps(document))
    if buckets := buckets_without_allow(json.dumps(converted(document))):
        warnings.append(
            f"unlike on MinIO, it does not allow listing; add {', '.join(buckets)} to Resource"
        )
    return warnings


def is_built_in(name: str, present: dict[str, Any]) -> bool:
    """Return whether a policy of the destination is its built-in one."""
    return bool(json.loads(READY_MADE.get(READY_MADE_ARN + name, "null")) == present)


def is_stock(name: str, document: dict[str, Any]) -> bool:
    """Return whether a policy is one of MinIO's administrative ones, and no operator has restricted it."""
    statements = [json.loads(one) for one in grants(document)]
    is_plain = all(
        one.keys() <= {"Effect", "Action", "Resource"}
        and one.get("Effect") == ["Allow"]
        and one.get("Resource") in (None, ["*"], ["arn:aws:s3:::*"])
        for one in statements
    )
    actions = {action for one in statements for action in one.get("Action", ())}
    return is_plain and name in _STOCK_ACTIONS and _STOCK_ACTIONS[name] <= actions


def grants(document: dict[str, Any]) -> list[str]:
    """Return the statements of a policy in a form that ignores their order and the order of their lists."""
    statements = (one for one in listed(document.get("Statement")) if isinstance(one, dict))
    return sorted({json.dumps(_sorted(one), sort_keys=True) for one in statements})


def _sorted(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _sorted(member) for name, member in value.items() if name != "Sid"}
    return sorted(map(str, listed(value)))
