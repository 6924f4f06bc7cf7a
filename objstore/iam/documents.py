"""Validation of the policy documents that IAM and STS requests carry."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from objstore.iam.call import IamCall
from objstore.iam.errors import MalformedPolicyDocument
from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_identity_policy, require_supported
from objstore.policy.minio import with_admin_resources

__all__ = ["as_iam_error", "identity_policy_text"]


@contextmanager
def as_iam_error() -> Iterator[None]:
    """Report S3's `MalformedPolicy` as IAM's `MalformedPolicyDocument`, with the element in the message."""
    try:
        yield
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(f"{error.message} ({error.detail['detail']})") from error


def identity_policy_text(call: IamCall, parameter: str = "PolicyDocument") -> str:
    """Return the policy in a parameter. Raises `MalformedPolicyDocument` unless it can be enforced as written."""
    text = with_admin_resources(call.parameters.text(parameter))
    with as_iam_error():
        require_supported(compile_identity_policy(text.encode()))
    return text
