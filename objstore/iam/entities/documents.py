"""Validation of the policy documents that IAM and STS requests carry."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from objstore.iam.call import IamCall
from objstore.iam.errors import MalformedPolicyDocument
from objstore.iam.state.oidc_view import OIDC_ROLE
from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_identity_policy, require_supported
from objstore.policy.minio import session_policy_from_minio, with_admin_resources

__all__ = ["as_iam_error", "identity_policy_text", "loose_session_policy_text"]


@contextmanager
def as_iam_error() -> Iterator[None]:
    """Report S3's `MalformedPolicy` as IAM's `MalformedPolicyDocument`, with the element in the message."""
    try:
        yield
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(f"{error.message} ({error.detail['detail']})") from error


def identity_policy_text(call: IamCall, parameter: str = "PolicyDocument") -> str:
    """Return the policy in a parameter. Raises `MalformedPolicyDocument` unless it can be enforced as written."""
    return _checked(call.parameters.text(parameter))


def loose_session_policy_text(call: IamCall, parameter: str) -> str:
    """Like `identity_policy_text`, but translate a policy that only MinIO accepts, and any of a user of MinIO's OIDC sign-in."""
    text = call.parameters.text(parameter)
    if not call.caller.identity.name.startswith(OIDC_ROLE):
        with suppress(MalformedPolicyDocument):
            return _checked(text)
    return _checked(session_policy_from_minio(text))


def _checked(written: str) -> str:
    text = with_admin_resources(written)
    with as_iam_error():
        require_supported(compile_identity_policy(text.encode()))
    return text
