"""Encoders of GetBucketPolicy and GetBucketPolicyStatus."""

from __future__ import annotations

from objstore.s3.encode.documents import xml_reply
from objstore.s3.outputs import PolicyOutput, PolicyStatusOutput
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.xml import tag

__all__ = ["policy", "policy_status"]


def policy(output: PolicyOutput, _request: S3Request) -> Reply:
    """Return the text as it was stored (s3 rule 6.3.1)."""
    return Reply(200, [(b"Content-Type", b"application/json")], output.text)


def policy_status(output: PolicyStatusOutput, _request: S3Request) -> Reply:
    """Write GetBucketPolicyStatus."""
    return xml_reply("PolicyStatus", tag("IsPublic", output.is_public))
