"""What a bucket is told about access."""

import pytest

from objstore.model.errors import MalformedXml
from objstore.model.objects import PublicAccessBlock
from objstore.s3.authorization.acl import OWNERSHIPS

BLOCK = "<PublicAccessBlockConfiguration>{}</PublicAccessBlockConfiguration>"
RULE = "<Rule><ObjectOwnership>{}</ObjectOwnership></Rule>"
CONTROLS = "<OwnershipControls>{}</OwnershipControls>"


def test_a_missing_switch_is_off(decode):
    """Whoever sends one switch does not mean the others (s3 rule 6.2.3)."""
    inner = "<IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicAcls>FALSE</BlockPublicAcls>"
    read = decode("PutPublicAccessBlock", xml=BLOCK.format(inner))
    assert read.value == PublicAccessBlock(ignore_public_acls=True)
    with pytest.raises(MalformedXml):
        decode("PutPublicAccessBlock", xml=BLOCK.format("<IgnorePublicAcls/>"))


@pytest.mark.parametrize("ownership", sorted(OWNERSHIPS))
def test_each_ownership_is_kept_as_it_is_called(decode, ownership):
    """Terraform compares what it reads with what it wrote (s3 rule 6.2.2)."""
    xml = CONTROLS.format(RULE.format(ownership))
    assert decode("PutBucketOwnershipControls", xml=xml).value == ownership


@pytest.mark.parametrize("rules", ["", RULE.format("Mine"), 2 * RULE.format("BucketOwnerEnforced")])
def test_there_is_one_rule_of_ownership(decode, rules):
    """Anything else has no meaning (s3 rule 6.2.2)."""
    with pytest.raises(MalformedXml):
        decode("PutBucketOwnershipControls", xml=CONTROLS.format(rules))
