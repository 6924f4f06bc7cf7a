"""The POST policy of a browser form upload: the signer's conditions on what may be uploaded (s3 rules 2.6.4 to 2.6.7).

    base64 JSON -> FormPolicy -> judge(fields) -> allowed range of file sizes

Error messages match S3's, because users search for them. Every form field must be covered by a condition.
"""

from __future__ import annotations

import binascii
import json
import re
from collections.abc import Mapping
from typing import Final, TypeAlias

import msgspec

from objstore.model.errors import AccessDenied, InvalidPolicyDocument
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.s3.syntax.dates import parse_http_date

__all__ = ["FormPolicy", "parse_policy"]

_EXPIRATION: Final = re.compile(
    r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)", re.ASCII
)
_FREE: Final = frozenset({"awsaccesskeyid", "signature", "x-amz-signature", "policy"})
_FREE_PREFIX: Final = "x-ignore-"
_RANGE: Final = "content-length-range"
_MEMBERS: Final = frozenset({"expiration", "conditions"})
_BYTES: Final = re.compile(r"-?[0-9]{1,19}", re.ASCII)

Json: TypeAlias = object


class _Condition(msgspec.Struct, frozen=True, gc=False):
    """`operator` is eq, starts-with or the range; `field` as the policy spells it, with its `$`."""

    operator: str
    field: str
    value: str

    @property
    def text(self) -> str:
        """The condition as S3 shows it."""
        return json.dumps([self.operator, self.field, self.value], ensure_ascii=False)


class FormPolicy(msgspec.Struct, frozen=True, gc=False):
    """A parsed POST policy."""

    expires: Instant
    conditions: tuple[_Condition, ...]

    def judge(
        self, fields: Mapping[str, str], *, bucket: str, now: Instant
    ) -> tuple[int, int] | None:
        """Evaluate the policy, and return the allowed range of the file size, or None for any size.

        `fields` has the names as sent, with `${filename}` already substituted. Raises `AccessDenied` for an expired policy, a
        failed condition, or a field without a condition.
        """
        if now > self.expires:
            raise _denied("Policy expired.")
        values = {name.lower(): value for name, value in fields.items()} | {"bucket": bucket}
        ranges = []
        for condition in self.conditions:
            if condition.operator == _RANGE:
                ranges.append(_sizes(condition))
            elif not _holds(condition, values):
                raise _denied(f"Policy Condition failed: {condition.text}")
        covered = {condition.field.lower().removeprefix("$") for condition in self.conditions}
        names = dict.fromkeys(("bucket", *fields))
        extra = [
            name for name in names if not _is_free(name.lower()) and name.lower() not in covered
        ]
        if extra:
            raise _denied(f"Extra input fields: {', '.join(extra)}")
        if _BYTES.fullmatch(length := values.get("content-length", "")):
            ranges.append((int(length), int(length)))
        return (max(low for low, _ in ranges), min(high for _, high in ranges)) if ranges else None


def _is_free(name: str) -> bool:
    return name in _FREE or name.startswith(_FREE_PREFIX)


def _holds(condition: _Condition, values: Mapping[str, str]) -> bool:
    """Return whether a field meets a condition. A missing field counts as empty."""
    if not condition.field.startswith("$"):
        return False
    name, wanted = condition.field[1:].lower(), condition.value
    value = values.get(name, "")
    if condition.operator == "eq":
        return value == wanted
    if name == "content-type":
        return all(kind.strip().startswith(wanted) for kind in value.split(","))
    return value.startswith(wanted)


def _sizes(condition: _Condition) -> tuple[int, int]:
    """Return the bounds of a range, which is written as numbers or as text."""
    bounds = condition.field, condition.value
    if any(_BYTES.fullmatch(bound) is None for bound in bounds):
        raise _denied(f"Policy Condition failed: {condition.text}")
    return int(bounds[0]), int(bounds[1])


def _denied(reason: str) -> AccessDenied:
    return AccessDenied(f"Invalid according to Policy: {reason}")


def parse_policy(encoded: str, *, is_lenient: bool = False) -> FormPolicy:
    """Read the field `policy`. Raises `InvalidPolicyDocument` (s3 rule 2.6.4).

    In MinIO's dialect (`is_lenient`), sizes can have a fraction, and the expiration a time zone.
    """
    decoder = msgspec.json.Decoder(
        float_hook=(lambda text: int(float(text))) if is_lenient else None
    )
    try:
        document = decoder.decode(binascii.a2b_base64(encoded.encode()))
    except (
        ValueError,
        OverflowError,
        RecursionError,
    ) as error:  # binascii.Error, msgspec.DecodeError and UnicodeDecodeError
        raise _invalid("Invalid JSON.") from error
    if not isinstance(document, dict):
        raise _invalid("Invalid JSON.")
    for name in document:
        if name not in _MEMBERS:
            raise _invalid(f"Unexpected: '{name}'")
    if "expiration" not in document:
        raise _invalid("Policy missing expiration.")
    expires = _expiration(document["expiration"], is_lenient=is_lenient)
    if "conditions" not in document:
        raise _invalid("Policy missing conditions.")
    conditions = document["conditions"]
    if not isinstance(conditions, list):
        raise _invalid("Invalid 'conditions' value: must be a List.")
    return FormPolicy(expires, tuple(_condition(condition) for condition in conditions))


def _expiration(value: Json, *, is_lenient: bool) -> Instant:
    seconds = None
    if isinstance(value, str) and _EXPIRATION.fullmatch(value) and (is_lenient or value[-1] == "Z"):
        seconds = parse_http_date(value)
    if seconds is None:
        raise _invalid(f"Invalid 'expiration' value: '{value}'")
    return Instant(seconds * MS_PER_SECOND)


def _condition(condition: Json) -> _Condition:
    if isinstance(condition, dict):
        if len(condition) != 1:
            raise _invalid(
                "Invalid Simple-Condition: Simple-Conditions must have exactly one property specified."
            )
        ((name, value),) = condition.items()
        if not isinstance(value, str):
            raise _invalid("Invalid Simple-Condition: value must be a string.")
        return _Condition("eq", f"${name}", value)
    if not isinstance(condition, list):
        raise _invalid("Invalid condition test: must be a List or Object.")
    if not condition:
        raise _invalid("Invalid Condition: missing operation identifier.")
    operator, *operands = condition
    kind = operator.lower() if isinstance(operator, str) else ""
    if kind not in ("eq", "starts-with", _RANGE):
        raise _invalid(f"Invalid Condition: unknown operation '{operator}'.")
    if len(operands) != 2:
        raise _invalid(f"Invalid {kind}: wrong number of arguments.")
    types = (str, int) if kind == _RANGE else str
    if not all(isinstance(operand, types) and operand is not True for operand in operands):
        raise _invalid("Invalid JSON.")
    return _Condition(kind, str(operands[0]), str(operands[1]))


def _invalid(reason: str) -> InvalidPolicyDocument:
    return InvalidPolicyDocument(f"Invalid Policy: {reason}")
