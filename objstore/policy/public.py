"""Detection of public bucket policies, by S3's definition (`docs/s3-rules.md` rule 6.2.4).

A policy is public unless every Allow for all principals is restricted to fixed values without wildcards, such as an IP address,
an account or an organization.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from typing import Any, Final

from objstore.policy.statement import EVERYONE

__all__ = ["is_public"]

_RESTRICTING_KEYS: Final = {
    "aws:sourcearn",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:sourceowner",
    "aws:sourceaccount",
    "aws:userid",
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "ldap:groups",
    "ldap:user",
    "ldap:username",
    "s3:dataaccesspointarn",
    "s3:dataaccesspointaccount",
}
_RESTRICTING_OPERATORS: Final = frozenset(
    {"stringequals", "stringequalsignorecase", "stringlike", "arnequals", "arnlike"}
)
_PREFIX_BITS_MIN: Final = {4: 8, 6: 32}
"""Maps an IP version to the minimum CIDR prefix length with which an `aws:SourceIp` condition makes a statement non-public."""


def is_public(statements: Iterable[Mapping[str, Any]]) -> bool:
    """Return whether the JSON statements of a valid bucket policy grant public access."""
    return any(
        statement["Effect"] == "Allow"
        and ("NotPrincipal" in statement or _is_wildcard(statement["Principal"]))
        and not _is_restricted(statement.get("Condition", {}))
        for statement in statements
    )


def _is_wildcard(principal: Any) -> bool:
    if principal == EVERYONE:
        return True
    named = principal.get("AWS", ())
    return named == EVERYONE or (isinstance(named, list) and EVERYONE in named)


def _is_restricted(conditions: Mapping[str, Mapping[str, Any]]) -> bool:
    """Return whether any condition restricts a statement to specific principals, sources or networks."""
    return any(
        _restricts(operator.lower(), key.lower(), value if isinstance(value, list) else [value])
        for operator, keys in conditions.items()
        for key, value in keys.items()
    )


def _restricts(operator: str, key: str, values: list[Any]) -> bool:
    if operator == "ipaddress" and key == "aws:sourceip":
        return all(map(_is_narrow, values))
    if key == "ldap:groups":
        operator = operator.removeprefix("foranyvalue:")
    if operator in _RESTRICTING_OPERATORS and key in _RESTRICTING_KEYS:
        texts = [str(value) for value in values]
        return not any(text.lower() == "anonymous" or set(text) & set("*?$") for text in texts)
    return False


def _is_narrow(value: str) -> bool:
    network = ipaddress.ip_network(value, strict=False)
    return network.prefixlen >= _PREFIX_BITS_MIN[network.version]
