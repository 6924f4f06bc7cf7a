"""What conditions can ask about a request to IAM."""

import pytest

from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import Resource
from objstore.iam.call import IamCall, Origin
from objstore.iam.parameters import Parameters
from objstore.iam.state.records import account_id_of
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import account_caller

OWNER = CanonicalId("ab" * 32)
CALLER = account_caller(Identity("root", "AKROOT", OWNER, account_id_of(OWNER)))
SENT = {
    "PolicyArn": "arn:p",
    "ExternalId": "x",
    "Tags.member.1.Key": "Team",
    "Tags.member.1.Value": "web",
    "TagKeys.member.1": "old",
}
SENT["PermissionsBoundary"] = "arn:sent"
ANN = Resource("arn:aws:iam::123456789012:user/ann", "user ann", (("cost", "7"),), "arn:b")


@pytest.mark.parametrize(
    ("action", "key", "value"),
    [
        ("iam:GetUser", "aws:username", ("root",)),
        ("iam:GetUser", "aws:sourceip", ("10.0.0.1",)),
        ("iam:GetUser", "aws:securetransport", ("true",)),
        ("iam:GetUser", "aws:currenttime", ("1970-01-01T00:00:01.000Z",)),
        ("iam:GetUser", "aws:epochtime", ("1",)),
        ("iam:GetUser", "aws:requestedregion", ("eu-west-1",)),
        ("iam:GetUser", "aws:useragent", None),
        ("iam:GetUser", "aws:resourcetag/cost", ("7",)),
        ("iam:GetUser", "s3:prefix", None),
        ("iam:TagUser", "aws:requesttag/team", ("web",)),
        ("iam:TagUser", "aws:requesttag/cost", None),
        ("iam:TagUser", "aws:tagkeys", ("Team",)),
        ("iam:UntagUser", "aws:tagkeys", ("old",)),
        ("iam:DeleteUser", "aws:requesttag/team", None),
        ("iam:AttachUserPolicy", "iam:policyarn", ("arn:p",)),
        ("iam:PutUserPolicy", "iam:policyarn", None),
        ("iam:PutUserPolicy", "iam:permissionsboundary", ("arn:b",)),
        ("iam:PutUserPermissionsBoundary", "iam:permissionsboundary", ("arn:sent",)),
        ("sts:AssumeRole", "sts:externalid", ("x",)),
        ("sts:AssumeRole", "aws:resourceaccount", ("123456789012",)),
    ],
)
def test_a_condition_sees_what_the_action_uses(action, key, value):
    """A missing value disables a Deny, and a parameter that the action ignores must not satisfy an Allow."""
    origin = Origin("10.0.0.1", is_encrypted=True, region="eu-west-1")
    call = IamCall(CALLER, Parameters(SENT), Instant(1000), origin)
    assert question_of(call, action, ANN).lookup(key) == value
