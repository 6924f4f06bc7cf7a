"""Explains to an administrator why a role's trust policy has rejected a verified OIDC token, and which claims a session lacks.

The client only learns that it is denied, because the explanation quotes the trust policy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from objstore.policy.caller import Caller
from objstore.policy.conditions import Condition, UnknownClaim
from objstore.policy.decision import Decision
from objstore.policy.patterns import Lookup, variables_in
from objstore.policy.statement import AuthorizationRequest, Policy, Statement

__all__ = ["TokenMismatch", "explain_mismatch", "unknown_claims_note"]

_VALUES_SHOWN: Final = 5
_VALUE_CHARACTERS_MAX: Final = 200
_FINDINGS_SHOWN: Final = 4


class TokenMismatch(Exception):
    """The cause of a denied exchange of an OIDC token."""

    def __init__(self, role_arn: str, subject: str, reason: str) -> None:
        super().__init__(f"the token of {_listed([subject])} is denied: {reason}")
        self.role_arn = role_arn


def explain_mismatch(trust: Policy, request: AuthorizationRequest, provider: str) -> str:
    statements = [one for one in trust.statements if one.is_on(request.action)]
    for denial in (one for one in statements if not one.is_allow and one.reach(request)):
        tested = (_claim(condition, request.lookup) for condition in denial.conditions)
        return ", and ".join([f"Statement[{denial.number}] of the trust policy denies it", *tested])
    findings = [
        f"Statement[{one.number}] tests for {_listed(condition.values)}, but {_claim(condition, request.lookup)}"
        for one in statements
        if one.is_allow and provider in (one.principals or ())
        for condition in _failed(one.conditions, request.lookup)
    ]
    return (
        "; ".join(findings[:_FINDINGS_SHOWN])
        or f"the trust policy does not allow {request.action} to {provider}"
    )


def unknown_claims_note(caller: Caller, action: str, decision: Decision) -> str:
    """Return the end of a denial's explanation if the Deny, or else an Allow of the caller, needs an unknown claim."""
    if "aws:federatedprovider" not in caller.facts:
        return ""
    statements = (
        [decision.statement]
        if decision.statement
        else [
            one
            for policy in (*caller.policies, *(caller.session or ()))
            for one in policy.on(action)
            if one.is_allow
        ]
    )
    for key in (key for statement in statements for key in _keys_of(statement)):
        try:
            caller.facts.get(key)
        except UnknownClaim:
            return f"; {key} is unknown: it is incomplete or ambiguous in the token or too large for a session"
    return ""


def _keys_of(statement: Statement) -> Iterator[str]:
    yield from (condition.key for condition in statement.conditions)
    values = (value for condition in statement.conditions for value in condition.values)
    for text in (*statement.resources.texts, *values):
        yield from variables_in(text)


def _failed(conditions: Sequence[Condition], lookup: Lookup) -> Iterator[Condition]:
    for condition in conditions:
        try:
            holds = condition.holds(lookup)
        except UnknownClaim:
            holds = False
        if not holds:
            yield condition


def _claim(condition: Condition, lookup: Lookup) -> str:
    try:
        values = lookup(condition.key)
    except UnknownClaim:
        return (
            f"{condition.key} is unknown, because the token marks it as incomplete or has it twice"
        )
    return f"{condition.key} is {_listed(values) if values else 'absent'}"


def _listed(values: Sequence[str]) -> str:
    shown = [repr(value[:_VALUE_CHARACTERS_MAX]) for value in values[:_VALUES_SHOWN]]
    more = len(values) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "") or "its presence"
