"""IAM and STS error types (s3 rules 7.2.2 and 7.3.1)."""

from __future__ import annotations

from typing import ClassVar

from objstore.model.errors import ObjstoreError

__all__ = [
    "ConcurrentModification",
    "DeleteConflict",
    "Denied",
    "EntityAlreadyExists",
    "InvalidInput",
    "InvalidSecretKey",
    "LimitExceeded",
    "MalformedPolicyDocument",
    "NoSuchEntity",
    "PackedPolicyTooLarge",
    "QueryRefusal",
    "ValidationError",
]


class QueryRefusal(ObjstoreError):
    """A refusal with its own code and status; always raised with a text."""

    code: ClassVar[str] = ""
    status: ClassVar[int] = 400


class ValidationError(QueryRefusal):
    """A parameter is missing or cannot be."""

    code = "ValidationError"


class InvalidSecretKey(ValidationError):
    """A secret key that the caller chose is too short or too long."""


class InvalidInput(QueryRefusal):
    """Parameters that do not fit together."""

    code = "InvalidInput"


class MalformedPolicyDocument(QueryRefusal):
    """A policy does not fit its language."""

    code = "MalformedPolicyDocument"


class PackedPolicyTooLarge(QueryRefusal):
    """The policies and tags of a session do not fit into its token."""

    code = "PackedPolicyTooLarge"


class NoSuchEntity(QueryRefusal):
    """What is named is not there."""

    code = "NoSuchEntity"
    status = 404


class EntityAlreadyExists(QueryRefusal):
    """The name is taken."""

    code = "EntityAlreadyExists"
    status = 409


class DeleteConflict(QueryRefusal):
    """Something still hangs on it."""

    code = "DeleteConflict"
    status = 409


class Denied(QueryRefusal):
    """No policy allows it."""

    code = "AccessDenied"
    status = 403


class LimitExceeded(QueryRefusal):
    """More than there may be."""

    code = "LimitExceeded"
    status = 409


class ConcurrentModification(QueryRefusal):
    """Somebody else changes it at this moment."""

    code = "ConcurrentModification"
    status = 409
