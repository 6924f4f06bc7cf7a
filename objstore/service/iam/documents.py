"""Validation of the policy documents that IAM and STS requests carry."""

from __future__ import annotations

from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_identity_policy
from objstore.service.iam.call import IamCall
from objstore.service.iam.refusals import MalformedPolicyDocument

__all__ = ["identity_policy_text"]


def identity_policy_text(call: IamCall) -> str:
    """Return the policy that a request brings. Raises `MalformedPolicyDocument` with the element that is wrong."""
    text = call.parameters.text("PolicyDocument")
    try:
        compile_identity_policy(text.encode())
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(f"{error.message} ({error.detail['detail']})") from error
    return text
