"""Rewrites loosely written policies, which MinIO accepts, in AWS's syntax.

An unknown element stays, so that the compiler rejects it: it may be a misspelled restriction.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from objstore.model.limits import BUCKET_POLICY_BYTES_MAX
from objstore.policy.enforceability import fits, listed
from objstore.policy.minio_statements import Written, restricted_statements

__all__ = ["NO_STATEMENTS", "loose_bucket_policy", "tidy_policy"]

NO_STATEMENTS: Final = (
    b'{"Version":"2012-10-17","Statement":[{"Sid":"AllowsNothing","Effect":"Allow",'
    b'"Principal":{"Service":"none.amazonaws.com"},"Action":"s3:GetObject","NotResource":"arn:aws:s3:::*"}]}'
)
"""The stored form of an empty bucket policy. Older releases cannot load a policy without statements."""

_NAMES: Final = {
    name.lower(): name
    for name in (
        *("Version", "Id", "Statement", "Sid", "Effect", "Principal", "NotPrincipal", "AWS"),
        *("Action", "NotAction", "Resource", "NotResource", "Condition"),
    )
}
_UNSET: Final[dict[str, object]] = {
    "Id": "",
    "Sid": "",
    "Version": "",
    "NotAction": [],
    "NotResource": [],
    "Condition": {},
}
"""The empty value of each optional element, besides null."""
_AWS_PRINCIPAL: Final = re.compile(r"\*|(?:arn:aws:\w+::)?[0-9]{12}")
_UNREADABLE: Final = (ValueError, RecursionError, AttributeError, TypeError)


def tidy_policy(text: str) -> str:
    """Return the policy in AWS's spelling, or unchanged if it cannot be read. Its list of statements may be empty."""
    try:
        return _compact({"Version": "2012-10-17"} | _tidy(text))
    except _UNREADABLE:
        return text


def loose_bucket_policy(text: bytes) -> bytes:
    """Return a bucket policy that allows no more than `text` does on MinIO, or `text` if it cannot be read."""
    if len(text) > BUCKET_POLICY_BYTES_MAX:
        return text
    try:
        document = _tidy(text.decode())
        written = [part for one in document["Statement"] for part in _effective(one)]
        document["Statement"] = restricted_statements(written)[0]
    except _UNREADABLE:
        return text
    if document.get("Version") != "2012-10-17":
        return text  # MinIO rejects it too.
    is_empty = not document["Statement"] and document.keys() <= {"Version", "Id", "Statement"}
    return NO_STATEMENTS if is_empty else _compact(document).encode()


def _effective(statement: Written) -> list[Written]:
    """Remove what an Allow does not grant on MinIO, which applies a bucket policy only to anonymous requests."""
    if statement.get("Effect") != "Allow" or not (
        statement.get("Action") and statement.get("Resource")
    ):
        return [statement]
    principal, resources = statement.get("Principal"), listed(statement["Resource"])
    names = listed(principal.get("AWS", [])) if isinstance(principal, dict) else []
    if names and not any(map(_AWS_PRINCIPAL.match, names)):
        return []
    if not fits("s3:ListBucket", resources):
        return [statement]
    # With a bucket among the resources, MinIO accepts any name as an action on it.
    actions = [one for one in listed(statement["Action"]) if fits(one, ["*"])]
    return [statement | {"Action": actions}] if actions else [statement]


def _tidy(text: str) -> dict[str, Any]:
    document = json.loads(text.removeprefix("\ufeff"), object_pairs_hook=_members)
    statements, sids = listed(document.get("Statement") or []), set()
    for statement in statements:
        if statement.get("Sid") in sids:
            statement.pop("Sid", None)
        sids.add(statement.get("Sid"))
        for operator in [
            name for name, keys in statement.get("Condition", {}).items() if keys == {}
        ]:
            del statement["Condition"][operator]
    return {**document, "Statement": statements}


def _compact(document: dict[str, Any]) -> str:
    return json.dumps(document, separators=(",", ":"))


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for written, value in pairs:
        name = _NAMES.get(written.lower(), written)
        is_unset = name in _UNSET and value in (None, _UNSET[name])
        if name == "Condition" and value is None:
            raise ValueError("a restriction may have been lost")  # MinIO rejects it too.
        if not is_unset and members.setdefault(name, value) != value:
            raise ValueError(f"{name} has two values")
    return members
