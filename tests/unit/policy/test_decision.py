"""Examples of the policy evaluation order. `tests/properties/test_policy_decisions.py` covers it exhaustively."""

from __future__ import annotations

import json

import pytest

from objstore.policy.decision import ApplicablePolicies, Source, decide
from objstore.policy.document import compile_bucket_policy, compile_identity_policy
from objstore.policy.statement import AuthorizationRequest, Principal, Reach

OWNER = "111111111111"
ANN = f"arn:aws:iam::{OWNER}:user/ann"
HIMSELF = {f"arn:aws:iam::{OWNER}:root": Reach.ITSELF, "*": Reach.EVERYONE}
ACCOUNT = Principal(OWNER, HIMSELF, is_account=True)
ROOT = Principal("999999999999", {"*": Reach.EVERYONE}, is_account=True, is_administrator=True)
STRANGER = Principal("222222222222", {"*": Reach.EVERYONE}, is_account=True)
USER = Principal(
    OWNER, {f"arn:aws:iam::{OWNER}:root": Reach.ACCOUNT, ANN: Reach.ITSELF, "*": Reach.EVERYONE}
)
NOBODY = Principal("", {"*": Reach.EVERYONE})


def policy(effect="Allow", action="s3:*", principal=None):
    statement = {"Effect": effect, "Action": action, "Resource": "arn:aws:s3:::box*"}
    if principal is None:
        return compile_identity_policy(json.dumps({"Statement": statement}).encode())
    statement["Principal"] = principal
    return compile_bucket_policy(json.dumps({"Statement": statement}).encode(), "box")


def ask(principal, action="s3:getobject", **rights):
    question = AuthorizationRequest(principal, action, "arn:aws:s3:::box/x", {}.get)
    return decide(question, ApplicablePolicies(owner_account=OWNER, **rights))


def test_without_policies_only_the_owner_and_administrator_are_allowed() -> None:
    assert ask(ACCOUNT) == (True, Source.OWNER, None)
    assert ask(ROOT) == (True, Source.ADMINISTRATOR, None)
    assert [ask(who).is_allowed for who in (USER, STRANGER, NOBODY)] == [False] * 3


@pytest.mark.parametrize("who", [ACCOUNT, ROOT])
def test_owner_can_always_change_the_bucket_policy(who) -> None:
    """A Deny for all principals would otherwise lock the bucket permanently (s3 rule 7.4.4)."""
    everybody = policy("Deny", principal="*")
    assert not ask(who, resource=everybody).is_allowed
    for action in ("s3:getbucketpolicy", "s3:putbucketpolicy", "s3:deletebucketpolicy"):
        assert ask(who, action, resource=everybody).is_allowed
        assert not ask(STRANGER, action, resource=everybody).is_allowed


def test_decision_for_an_explicit_deny_identifies_the_denying_statement() -> None:
    decision = ask(USER, identity=(policy(), policy("Deny", "s3:Get*")))
    assert decision.source is Source.IDENTITY
    assert not decision.statement.is_allow


def test_permissions_boundary_limits_every_grant_except_a_resource_policy_that_names_the_user() -> (
    None
):
    """The exception is a resource policy that names the user (s3 rule 7.4.2)."""
    allowed = {"identity": (policy(),), "boundary": policy(action="s3:PutObject")}
    assert ask(USER, "s3:putobject", **allowed).is_allowed
    assert ask(USER, **allowed) == (False, Source.BOUNDARY, None)
    assert ask(USER, resource=policy(principal="*"), **allowed).source is Source.BOUNDARY
    assert ask(USER, resource=policy(principal={"AWS": ANN}), **allowed).is_allowed


def test_bucket_policy_that_names_an_account_allows_its_users_only_with_an_identity_policy() -> (
    None
):
    """s3 rule 6.3.3."""
    trusted = policy(principal={"AWS": OWNER})
    assert not ask(USER, resource=trusted).is_allowed
    assert ask(USER, resource=trusted, identity=(policy(),)).is_allowed


def test_restrict_public_buckets_denies_other_accounts() -> None:
    """s3 rule 6.2.3."""
    public = policy(principal="*")
    for who in (STRANGER, NOBODY):
        assert ask(who, resource=public).is_allowed
        assert not ask(who, resource=public, restricts_public=True).is_allowed
    assert ask(USER, resource=public, restricts_public=True).is_allowed
