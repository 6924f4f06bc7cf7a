"""Authorization of AssumeRole and AssumeRoleWithWebIdentity by the role's trust policy."""

from __future__ import annotations

from objstore.iam.call import IamCall
from objstore.iam.directory import Role
from objstore.iam.permission import question_of
from objstore.iam.resources import Resource
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import compile_trust_policy
from objstore.policy.principals import bind_principals
from objstore.policy.statement import AuthorizationRequest, Policy

__all__ = ["trusts_caller", "trusts_provider"]


def trusts_caller(call: IamCall, role: Role, action: str) -> bool:
    """Tell whether a signed caller may perform an STS action on a role.

    The trust policy must always allow it, except for root. The caller's own policies must allow it too, unless the role is in
    the caller's account and the trust policy names more than just that account.
    """
    caller, trust = call.caller, _trust_of(role)
    question = _question(call, role, action)
    both = decide(question, caller.rights("", trust))
    is_final = both.is_allowed or both.statement is not None
    if is_final or caller.principal.is_account or role.account != call.account:
        return both.is_allowed
    return decide(question, caller.rights(call.account, trust)._replace(identity=())).is_allowed


def trusts_provider(call: IamCall, role: Role, action: str, provider: str) -> bool:
    """Tell whether a web identity may perform an STS action on a role: an Allow has to name its OIDC provider."""
    rights = ApplicablePolicies(owner_account=role.account, resource=_trust_of(role))
    decision = decide(_question(call, role, action), rights)
    statement = decision.statement
    return (
        statement is not None
        and statement.is_allow
        and not statement.excludes_principals
        and provider in (statement.principals or ())
    )


def _question(call: IamCall, role: Role, action: str) -> AuthorizationRequest:
    return question_of(call, action, Resource(role.arn, role.arn, role.record.tags))


def _trust_of(role: Role) -> Policy:
    return bind_principals(compile_trust_policy(role.record.trust.encode()), role.record.trust_ids)
