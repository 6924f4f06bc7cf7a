"""Policy conditions: every condition operator of the policy language (`docs/s3-rules.md` rule 6.3.6).

A condition compares the request's value for a key with the values that the policy lists. One match is enough; with a negated
operator none may match. A key that is missing from the request fails a plain operator and satisfies a negated one.
"""

from __future__ import annotations

import base64
import ipaddress
import operator
import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final, TypeAlias

from msgspec import Struct

from objstore.model.errors import AccessDenied
from objstore.model.key_ids import key_arn, key_name
from objstore.policy.patterns import Lookup, Patterns, UncertainValues, split_arn

__all__ = ["Condition", "UnknownClaim", "UnknownOperator", "compile_condition"]

_Matcher: TypeAlias = Callable[[str, Lookup], bool]
"""A function that returns whether one value from the request matches any of the values that a policy condition lists."""
_Factory: TypeAlias = Callable[[Sequence[str], bool], _Matcher]
"""A function that compiles the values listed in a policy condition into a matcher for request values.

Its second argument says whether the listed values may contain policy variables. It raises `ValueError` if one of them has the
wrong type for the condition's operator.
"""
_Test: TypeAlias = Callable[["tuple[str, ...] | None", Lookup], bool]

_ARN_PARTS: Final = 6
_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,40}(?:\.[0-9]{1,40})?", re.ASCII)
_OPERATOR: Final = re.compile(r"(?:(forallvalues|foranyvalue):)?([a-z]+?)(ifexists)?")
_BOOLEANS: Final = ("true", "false")
_KMS_KEY_ID: Final = "s3:x-amz-server-side-encryption-aws-kms-key-id"
_UNCERTAIN_KEYS: Final = ("aws:username", "ldap:username", "ldap:groups")


class UnknownClaim(AccessDenied):
    """Raised when a condition depends on `UncertainValues`, a hidden client address, or an ambiguous or oversized OIDC claim.

    Such a value is not treated as absent, because that could bypass a Deny. The statement applies only if it is a Deny.
    """


class UnknownOperator(ValueError):
    """Raised for a condition operator that the policy language does not have."""


class Condition(Struct, frozen=True):
    """A compiled condition: one operator applied to one condition key."""

    key: str
    test: _Test
    values: tuple[str, ...] = ()

    def holds(self, lookup: Lookup) -> bool:
        return self.test(lookup(self.key), lookup)

    def may_hold(self, lookup: Lookup) -> bool:
        try:
            return self.holds(lookup)
        except UnknownClaim:
            return True


def compile_condition(
    name: str, key: str, values: Sequence[str], *, has_variables: bool
) -> Condition:
    """Compile a condition with the operator `name`. Raises `UnknownOperator`, or `ValueError` for a value of the wrong type."""
    parts = _OPERATOR.fullmatch(name.lower())
    if parts is None:
        raise UnknownOperator(name)
    set_operator, base, if_exists = parts.groups()
    if base == "null":
        if set_operator or if_exists:
            raise UnknownOperator(name)
        return Condition(key.lower(), _only_if_certain(key, _presence(values)))
    is_negated = base not in _FACTORIES
    factory = _FACTORIES.get(_POSITIVE.get(base, "") if is_negated else base)
    if factory is None:
        raise UnknownOperator(name)
    matches = factory(values, has_variables)
    if key.lower() == _KMS_KEY_ID:
        matches = _any_key_id(matches, values)
    test = _test(set_operator, matches, is_negated=is_negated, is_optional=if_exists is not None)
    return Condition(key.lower(), _only_if_certain(key, test), tuple(values))


def _only_if_certain(key: str, test: _Test) -> _Test:
    """Make a test raise `UnknownClaim` if one of the possible values would change its result."""

    def certain(found: tuple[str, ...] | None, lookup: Lookup) -> bool:
        holds = test(found, lookup)
        if isinstance(found, UncertainValues) and any(
            test((*found, value), lookup) != holds for value in found.possible
        ):
            raise UnknownClaim(f"The result depends on an uncertain value of {key}.")
        return holds

    return certain if key.lower() in _UNCERTAIN_KEYS else test


def _presence(values: Sequence[str]) -> _Test:
    """Compile the `Null` operator, which tests whether a key is absent or present."""
    expected = {value.lower() for value in values}
    if not expected or not expected.issubset(_BOOLEANS):
        raise ValueError("neither true nor false")
    return lambda found, _lookup: ("false" if found else "true") in expected


def _test(
    set_operator: str | None, matches: _Matcher, *, is_negated: bool, is_optional: bool
) -> _Test:
    """Build the test for one condition key, which has zero or more values in a request. `matches` tests a single value.

    `set_operator` is `forallvalues`, `foranyvalue` or None. `is_optional` means that the operator ends in `IfExists`.
    """
    if set_operator is None:

        def test(found: tuple[str, ...] | None, lookup: Lookup) -> bool:
            if not found:
                return is_optional or is_negated
            if len(found) == 1:  # the common case; a generator would cost more than the comparison
                return matches(found[0], lookup) != is_negated
            return any(matches(value, lookup) for value in found) != is_negated

    elif set_operator == "forallvalues":

        def test(found: tuple[str, ...] | None, lookup: Lookup) -> bool:
            return all(matches(value, lookup) != is_negated for value in found or ())

    else:

        def test(found: tuple[str, ...] | None, lookup: Lookup) -> bool:
            if not found:
                return is_optional
            return any(matches(value, lookup) != is_negated for value in found)

    return test


# --- matchers


def _texts(*, has_wildcards: bool = False, folds_case: bool = False) -> _Factory:
    def make(values: Sequence[str], has_variables: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
        return Patterns(
            values,
            has_wildcards=has_wildcards,
            has_variables=has_variables,
            folds_case=folds_case,
        ).matches

    return make


def _arns(values: Sequence[str], has_variables: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
    """Build a matcher that compares ARNs field by field. A wildcard matches a colon only in the last field."""
    expected, whole = [], []
    for value in values:
        parts = split_arn(value)
        if len(parts) == _ARN_PARTS:
            expected.append([Patterns([part], has_variables=has_variables) for part in parts])
        elif "${" in value:  # a variable stands for several fields, as in `${aws:PrincipalArn}`
            whole.append(value)
        else:
            raise ValueError("no ARN")
    unsplit = Patterns(whole, has_variables=has_variables)

    def matches(value: str, lookup: Lookup) -> bool:
        parts = value.split(":", _ARN_PARTS - 1)
        return len(parts) == _ARN_PARTS and (
            unsplit.matches(value, lookup)
            or any(
                all(pattern.matches(part, lookup) for pattern, part in zip(arn, parts, strict=True))
                for arn in expected
            )
        )

    return matches


def _any_key_id(matches: _Matcher, values: Sequence[str]) -> _Matcher:
    """Wrap a condition matcher so that it matches a KMS key whether that key is given by name, alias or ARN."""
    names = {key_name(value) for value in values}

    def matches_key(value: str, lookup: Lookup) -> bool:
        name = key_name(value)
        if name is None:
            return matches(value, lookup)
        (region,) = lookup("aws:requestedregion") or ("",)
        key_ids = (value, name, f"alias/{name}", key_arn(name, region))
        return name in names or any(matches(key_id, lookup) for key_id in key_ids)

    return matches_key


def _ordered(
    read: Callable[[str], Decimal | None], compare: Callable[[Any, Any], bool]
) -> _Factory:
    """Return a function that compiles the values of a numeric or date condition into a matcher.

    `read` parses a value, or returns None if it is invalid. An invalid value in a request never matches.
    """

    def make(values: Sequence[str], _: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
        expected = [read(value) for value in values]
        if None in expected:
            raise ValueError("cannot be compared")

        def matches(value: str, _lookup: Lookup) -> bool:
            found = read(value)
            return found is not None and any(compare(found, limit) for limit in expected)

        return matches

    return make


def _number(text: str) -> Decimal | None:
    return Decimal(text) if _NUMBER.fullmatch(text) else None


def _timestamp(text: str) -> Decimal | None:
    """Parse an ISO 8601 date or a Unix timestamp into seconds since 1970."""
    number = _number(text)
    if number is not None and len(text) != len("2026"):
        return number
    try:
        moment = datetime.fromisoformat(text if number is None else f"{text}-01-01")
    except ValueError:
        return None
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return Decimal(str(moment.timestamp()))


def _booleans(values: Sequence[str], _: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
    expected = {value.lower() for value in values}
    if not expected.issubset(_BOOLEANS):
        raise ValueError("neither true nor false")
    return lambda value, _lookup: value.lower() in expected


def _bytes(values: Sequence[str], _: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
    expected = {base64.b64decode(value, validate=True) for value in values}

    def matches(value: str, _lookup: Lookup) -> bool:
        try:
            return base64.b64decode(value, validate=True) in expected
        except ValueError:
            return False

    return matches


def _addresses(values: Sequence[str], _: bool) -> _Matcher:  # noqa: FBT001 - signature of the operator table
    networks = [ipaddress.ip_network(value, strict=False) for value in values]

    def matches(value: str, _lookup: Lookup) -> bool:
        try:
            address = ipaddress.ip_address(value)
        except ValueError:
            return False
        if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return any(address in network for network in networks)

    return matches


_COMPARISONS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "equals": operator.eq,
    "lessthan": operator.lt,
    "lessthanequals": operator.le,
    "greaterthan": operator.gt,
    "greaterthanequals": operator.ge,
}

_FACTORIES: Final[dict[str, _Factory]] = {
    "stringequals": _texts(),
    "stringequalsignorecase": _texts(folds_case=True),
    "stringlike": _texts(has_wildcards=True),
    "binaryequals": _bytes,
    "bool": _booleans,
    "ipaddress": _addresses,
    "arnequals": _arns,
    "arnlike": _arns,
    **{f"numeric{name}": _ordered(_number, compare) for name, compare in _COMPARISONS.items()},
    **{f"date{name}": _ordered(_timestamp, compare) for name, compare in _COMPARISONS.items()},
}

_POSITIVE: Final = {
    "stringnotequals": "stringequals",
    "stringnotequalsignorecase": "stringequalsignorecase",
    "stringnotlike": "stringlike",
    "numericnotequals": "numericequals",
    "datenotequals": "dateequals",
    "notipaddress": "ipaddress",
    "arnnotequals": "arnequals",
    "arnnotlike": "arnlike",
}
"""Maps each negated condition operator, such as `StringNotEquals`, to its positive form. Names are in lower case."""
