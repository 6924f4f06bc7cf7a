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
    "InvalidLdapCredentials",
    "InvalidSecretKey",
    "LdapNotConfigured",
    "LdapUnavailable",
    "LimitExceeded",
    "MalformedPolicyDocument",
    "MissingParameter",
    "NoLdapPolicy",
    "NoSuchEntity",
    "NoSuchLdapEntry",
    "PackedPolicyTooLarge",
    "QueryRefusal",
    "Throttling",
    "ValidationError",
]


class QueryRefusal(ObjstoreError):
    """An IAM or STS error with its own code and status. It is always raised with a message."""

    code: ClassVar[str] = ""
    status: ClassVar[int] = 400


class ValidationError(QueryRefusal):
    """A parameter is missing or invalid."""

    code = "ValidationError"


class InvalidSecretKey(ValidationError):
    """A secret key that the caller chose is too short or too long."""


class InvalidInput(QueryRefusal):
    """A value or a combination of parameters is not allowed."""

    code = "InvalidInput"


class MalformedPolicyDocument(QueryRefusal):
    """A policy document is invalid."""

    code = "MalformedPolicyDocument"


class PackedPolicyTooLarge(QueryRefusal):
    """The policies and tags of a session do not fit into its token."""

    code = "PackedPolicyTooLarge"


class NoSuchEntity(QueryRefusal):
    """The named record does not exist."""

    code = "NoSuchEntity"
    status = 404


class NoSuchLdapEntry(NoSuchEntity):
    """The LDAP directory has no such user or group."""


class MissingParameter(QueryRefusal):
    """An LDAP sign-in lacks the user name or the password."""

    code = "MissingParameter"


class InvalidLdapCredentials(QueryRefusal):
    """The LDAP user is unknown, ambiguous or disabled, or the password is wrong."""

    code = "InvalidParameterValue"


class NoLdapPolicy(QueryRefusal):
    """Neither an LDAP user nor one of its groups has a policy."""

    code = "InvalidParameterValue"


class LdapNotConfigured(QueryRefusal):
    """The server has no LDAP settings."""

    code = "LdapNotConfigured"


class LdapUnavailable(QueryRefusal):
    """No LDAP server gave a complete response."""

    code = "LdapUnavailable"
    status = 503


class Throttling(QueryRefusal):
    """Too many sign-ins have failed."""

    code = "Throttling"
    status = 429


class EntityAlreadyExists(QueryRefusal):
    """The name is taken."""

    code = "EntityAlreadyExists"
    status = 409


class DeleteConflict(QueryRefusal):
    """Other records still depend on the one to delete."""

    code = "DeleteConflict"
    status = 409


class Denied(QueryRefusal):
    """The caller is not authorized."""

    code = "AccessDenied"
    status = 403


class LimitExceeded(QueryRefusal):
    """A quota would be exceeded."""

    code = "LimitExceeded"
    status = 409


class ConcurrentModification(QueryRefusal):
    """Another request has changed the record since it was read."""

    code = "ConcurrentModification"
    status = 409
