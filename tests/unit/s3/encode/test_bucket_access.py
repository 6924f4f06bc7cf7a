"""Answers about access, as boto clients read them."""

from objstore.model.objects import PublicAccessBlock
from objstore.s3.encode import settings
from objstore.s3.outputs import PolicyOutput, PolicyStatusOutput


def test_clients_read_what_is_set(seen_by_client):
    """Terraform compares each of these with what it wrote (s3 rules 6.2.2, 6.2.3)."""
    block = PublicAccessBlock(block_public_policy=True)
    expected = {
        "BlockPublicAcls": False,
        "IgnorePublicAcls": False,
        "BlockPublicPolicy": True,
        "RestrictPublicBuckets": False,
    }
    shown = seen_by_client("GetPublicAccessBlock", block)
    assert shown == {"PublicAccessBlockConfiguration": expected}
    shown = seen_by_client("GetBucketOwnershipControls", "BucketOwnerEnforced")
    rule = {"ObjectOwnership": "BucketOwnerEnforced"}
    assert shown == {"OwnershipControls": {"Rules": [rule]}}
    for is_public in (True, False):
        shown = seen_by_client("GetBucketPolicyStatus", PolicyStatusOutput(is_public))
        assert shown == {"PolicyStatus": {"IsPublic": is_public}}


def test_a_policy_is_no_document_of_ours():
    """It goes out byte for byte (s3 rule 6.3.1)."""
    assert settings.policy(PolicyOutput(b"{ }"), None).body == b"{ }"
