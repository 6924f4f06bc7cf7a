"""The binding of principal names to IDs."""

from __future__ import annotations

import json

from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import role_caller
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import compile_bucket_policy
from objstore.policy.principals import bind_principals, names_in, renamed
from objstore.policy.statement import AuthorizationRequest

SESSION = "arn:aws:sts::123456789012:assumed-role/reader/job"
ROLE = "arn:aws:iam::123456789012:role/reader"


def document(**principal):
    statement = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"}
    return json.dumps({"Statement": [statement | principal]})


def test_recreated_role_does_not_inherit_the_old_roles_access():
    """Policies from older releases have no IDs, and still match by name."""
    account = CanonicalId("ab" * 32)
    identity = Identity("reader/job", "k", account, AccountId("123456789012"))
    for name, bearer in ((ROLE, "AROAOLD"), (SESSION, "AROAOLD:job")):
        policy = compile_bucket_policy(document(Principal={"AWS": name}).encode(), "box")
        assert names_in(policy) == {name}
        for role_id, ids, is_allowed in (
            ("AROAOLD", ((name, bearer),), True),
            ("AROANEW", ((name, bearer),), False),
            ("AROANEW", (), True),
        ):
            caller = role_caller(
                identity, path="/", role_id=role_id, tags=(), policies=(), boundary=None
            )
            question = AuthorizationRequest(
                caller.principal, "s3:listbucket", "arn:aws:s3:::box", {}.get
            )
            rights = ApplicablePolicies(
                owner_account=account, resource=bind_principals(policy, ids)
            )
            assert decide(question, rights).is_allowed is is_allowed


def test_renaming_a_role_in_a_policy_changes_principals_but_not_conditions():
    condition = {"ArnEquals": {"aws:PrincipalArn": ROLE}}
    text = document(NotPrincipal={"AWS": [ROLE, SESSION]}, Condition=condition)
    changed = json.loads(renamed(text, {ROLE: "AROAOLD"}))["Statement"][0]
    assert changed["NotPrincipal"] == {"AWS": ["AROAOLD", SESSION]}
    assert changed["Condition"] == condition
    assert renamed(text, {}) == text
