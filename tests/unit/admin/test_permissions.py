"""Menus and buttons follow the same decision as requests: what is shown works, and what does not work is not shown."""

from __future__ import annotations

import json

import pytest

from objstore.admin.errors import ConsoleError
from objstore.admin.permissions import may, menu_of, require
from objstore.admin.principal import AdminPrincipal
from objstore.iam.state.records import account_named
from objstore.model.instant import Instant
from objstore.model.names import AccountId
from objstore.model.objects import Identity
from objstore.policy.caller import account_caller, user_caller
from objstore.policy.document import compile_identity_policy

STORE_ACTIONS = {"objstore:GetCluster", "objstore:GetActivity", "objstore:GetMetrics"}


def identity(account: str, *, name: str = "", is_root: bool = False) -> Identity:
    """Return somebody with a key."""
    return Identity(name or account, "key", account_named(account), AccountId("1"), is_root=is_root)


def principal_of(caller) -> AdminPrincipal:
    """Return somebody who asks."""
    return AdminPrincipal(
        caller, Instant(0), {"scheme": "http", "headers": [], "client": ("127.0.0.1", 4711)}
    )


def user(account: str, *actions: str, resource: str = "*"):
    """Return a user of an account who may do these actions."""
    statement = {"Effect": "Allow", "Action": list(actions), "Resource": resource}
    text = json.dumps({"Version": "2012-10-17", "Statement": statement})
    policy = compile_identity_policy(text.encode())
    who = identity(account, name="ann")
    return principal_of(
        user_caller(who, path="/", user_id="A", tags=(), policies=(policy,), boundary=None)
    )


def test_the_store_belongs_to_root_and_to_whom_he_lets() -> None:
    """A tenant may do everything in his account, and must not see the drives and the traffic of all others."""
    root = principal_of(account_caller(identity("root", is_root=True)))
    tenant = principal_of(account_caller(identity("newspaper")))
    assert set(menu_of(root)) >= STORE_ACTIONS
    assert not set(menu_of(tenant)) & STORE_ACTIONS
    assert may(tenant, "iam:CreateUser")
    assert not may(user("newspaper", "*"), "objstore:GetCluster")
    assert may(user("root", "objstore:Get*"), "objstore:GetCluster")
    assert not may(user("root", "*"), "iam:CreateAccount")


@pytest.mark.parametrize(
    ("names", "is_there"),
    [
        ("*", True),
        ("arn:aws:s3:::ann-*", True),
        ("arn:aws:s3:::${aws:username}-*", True),
        ("arn:aws:s3:::box", False),
        ("arn:aws:s3:::box/*", False),
    ],
)
def test_who_may_create_under_some_names_finds_the_button(names, is_there) -> None:
    """Teams have names of their own; and who has one bucket with all rights must not be offered what is refused."""
    assert ("s3:CreateBucket" in menu_of(user("root", "s3:*", resource=names))) is is_there


def test_who_may_not_is_told_what_is_missing() -> None:
    """The page names it, and somebody can ask for exactly that."""
    with pytest.raises(ConsoleError) as refused:
        require(user("root", "s3:*"), "objstore:GetMetrics")
    assert (refused.value.status, refused.value.body["action"]) == (403, "objstore:GetMetrics")
    require(user("root", "objstore:GetMetrics"), "objstore:GetMetrics")
