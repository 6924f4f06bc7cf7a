"""The translation of a source's bucket policy for the destination bucket. Pure."""

from __future__ import annotations

import json
import re
from typing import Any, Final

import msgspec

from objstore.importer.records import ItemError
from objstore.model.errors import MalformedPolicy
from objstore.policy.document import (
    ANONYMOUS_SID,
    BUCKET_ARN,
    compile_bucket_policy,
    require_supported,
)
from objstore.policy.enforceability import fits, listed
from objstore.policy.minio_statements import Written, actions_of, element_of, restricted_statements
from objstore.policy.public import is_public

__all__ = ["denials_of", "translate_policy"]

_MATCHES_NO_NAME: Final = re.compile(r"\**(?:\?.*)?")
"""The principals that MinIO matches with an anonymous caller."""


class _Statement(msgspec.Struct, rename="pascal"):
    """The elements whose types the translation relies on."""

    effect: str
    principal: str | dict[str, str | list[str]] = ""
    action: str | list[str] = ""
    not_action: str | list[str] = ""
    resource: str | list[str] = ""
    not_resource: str | list[str] = ""


def translate_policy(
    text: bytes, source: str, destination: str, *, is_minio: bool, may_be_public: bool
) -> tuple[bytes, list[str]]:
    """Return the policy, which is empty if no statement is left, and warnings. Raises `ItemError` if it cannot be enforced."""
    try:
        document = msgspec.json.decode(text, type=dict[str, Any])
        statements = listed(document.get("Statement") or [])
        msgspec.convert(statements, list[_Statement])
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise ItemError(f"it is not a valid policy: {error}") from error
    warnings: list[str] = []
    if is_minio:
        document = {"Version": "2012-10-17"}
        try:
            statements, warnings = _for_anonymous(statements)
        except RecursionError as error:
            raise ItemError("it is not a valid policy: it is nested too deeply") from error
    if is_minio or source != destination:
        statements = [new for old in statements for new in _moved(old, source, destination)]
    if statements != listed(document.get("Statement")):
        text = _encoded(document, statements)
    try:
        policy = statements and require_supported(compile_bucket_policy(text, destination))
    except MalformedPolicy as error:
        raise ItemError(f"{error.message} ({error.detail['detail']})") from error
    if policy and policy.is_public and not may_be_public:
        warnings.append(
            "its public statements are left out, because a public access block or Requester Pays may override them at the source"
        )
        text = _encoded(document, [one for one in statements if not is_public([one])])
    return text if statements else b"", warnings


def denials_of(text: bytes) -> bytes:
    """Return the part of a valid policy that restricts signed requests. It is empty if there is none."""
    document = json.loads(text)
    denials = [
        statement
        for statement in listed(document["Statement"])
        if statement["Effect"] == "Deny" and not statement.get("Sid", "").startswith(ANONYMOUS_SID)
    ]
    return _encoded(document, denials)


def _for_anonymous(written: list[Written]) -> tuple[list[Written], list[str]]:
    """MinIO consults a bucket policy only for unsigned requests."""
    statements, warnings = restricted_statements([_in_order(one) for one in written])
    if not all(map(_is_for_everyone, statements)):
        warnings.append(
            "statements for named principals are left out, because they have no effect on MinIO"
        )
    statements = list(filter(_is_for_everyone, statements))
    allows = (
        one for one in statements if one["Effect"] == "Allow" and element_of(one, "Action") in one
    )
    if any("s3:putobjectretention" in actions_of(one) for one in allows):
        # MinIO denies this to anonymous callers, whatever the policy says.
        statements.append(
            {
                "Effect": "Deny",
                "Action": ["s3:PutObjectRetention"],
                "Resource": [f"{BUCKET_ARN}*/*"],
            }
        )
    return [
        statement | {"Sid": f"{ANONYMOUS_SID}{number}", "Principal": {"AWS": ["*"]}}
        for number, statement in enumerate(statements, 1)
    ], warnings


def _in_order(value: Any) -> Any:
    """Sort all lists, and drop empty ones. MinIO shuffles them in each response, which would look like a change."""
    if isinstance(value, dict):
        return {name: _in_order(member) for name, member in value.items() if member != []}
    return sorted(value, key=str) if isinstance(value, list) else value


def _is_for_everyone(statement: Written) -> bool:
    principal = statement.get("Principal", "*" if statement["Effect"] == "Deny" else [])
    names = principal.get("AWS", []) if isinstance(principal, dict) else principal
    return any(map(_MATCHES_NO_NAME.fullmatch, listed(names)))


def _moved(statement: Written, source: str, destination: str) -> list[Written]:
    """Return the statement for the destination's name, without the actions that none of its resources suits."""
    element = element_of(statement, "Resource")
    resources = [
        BUCKET_ARN + destination + rest
        for resource in listed(statement.get(element, []))
        for rest in _after_bucket(resource, source)
    ]
    statement = statement | {element: list(dict.fromkeys(resources))}
    if "Action" in statement and resources:
        targets = resources if element == "Resource" else ["*"]
        statement["Action"] = [one for one in listed(statement["Action"]) if fits(one, targets)]
    return [] if statement.get("Action") == [] else [statement]


def _after_bucket(pattern: str, bucket: str) -> list[str]:
    """Return what a resource matches after the bucket's name: the empty string for the bucket, and `/PATTERN` for keys."""
    pattern = re.sub(r"\*+", "*", pattern)

    def advance(positions: set[int], letter: str) -> set[int]:
        stars = {at for at in positions if pattern[at : at + 1] == "*"}
        starts = positions | {at + 1 for at in stars}
        return stars | {at + 1 for at in starts if pattern[at : at + 1] in (letter, "?")}

    positions = {0}
    for letter in BUCKET_ARN + bucket:
        positions = advance(positions, letter)
    keys = [f"/{pattern[at:]}" for at in sorted(advance(positions, "/"))]
    itself = [""] if any(pattern[at:] in ("", "*") for at in positions) else []
    return itself + (["/*"] if "/*" in keys else keys)


def _encoded(document: dict[str, Any], statements: list[Written]) -> bytes:
    return msgspec.json.encode(document | {"Statement": statements}) if statements else b""
