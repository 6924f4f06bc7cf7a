"""The errors of the Iceberg REST protocol, and the translation of the store's errors into them."""

from __future__ import annotations

from typing import ClassVar, Final

from objstore.model import errors as store
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_code

__all__ = [
    "AlreadyExists",
    "BadRequest",
    "CatalogError",
    "CommitFailed",
    "CommitStateUnknown",
    "Forbidden",
    "IllegalArgument",
    "MethodNotAllowed",
    "NamespaceNotEmpty",
    "NoSuchNamespace",
    "NoSuchTable",
    "NoSuchView",
    "NoSuchWarehouse",
    "NotAuthorized",
    "NotFound",
    "ServiceUnavailable",
    "UnprocessableEntity",
    "Unsupported",
    "public_message",
    "translated",
]

_MESSAGE_CHARACTERS_MAX: Final = 1000


class CatalogError(Exception):
    """A failed request. Clients choose their exception by the status and the type."""

    status: ClassVar[int] = 500
    type: ClassVar[str] = "InternalServerError"

    @property
    def message(self) -> str:
        return str(self)[:_MESSAGE_CHARACTERS_MAX]


class BadRequest(CatalogError):
    """The request is invalid or exceeds a limit."""

    status, type = 400, "BadRequestException"


class IllegalArgument(BadRequest):
    """An invalid request for which Java's clients expect the exception of their own validation."""

    type = "IllegalArgumentException"


class NotAuthorized(CatalogError):
    """The credentials are missing, wrong or expired."""

    status, type = 401, "NotAuthorizedException"


class Forbidden(CatalogError):
    """A policy, a quota or an object lock prevents the request."""

    status, type = 403, "ForbiddenException"


class NotFound(CatalogError):
    """The path or the metadata file does not exist."""

    status, type = 404, "NotFoundException"


class NoSuchWarehouse(NotFound):
    """The bucket does not exist or is not a warehouse."""

    type = "NoSuchWarehouseException"


class NoSuchNamespace(NotFound):
    """The namespace does not exist."""

    type = "NoSuchNamespaceException"


class NoSuchTable(NotFound):
    """The table does not exist."""

    type = "NoSuchTableException"


class NoSuchView(NotFound):
    """The view does not exist."""

    type = "NoSuchViewException"


class MethodNotAllowed(CatalogError):
    """The path exists, but not with this method."""

    status, type = 405, "MethodNotAllowedException"


class Unsupported(CatalogError):
    """The specification has the operation, but this catalog does not."""

    status, type = 406, "UnsupportedOperationException"


class AlreadyExists(CatalogError):
    """The name is taken."""

    status, type = 409, "AlreadyExistsException"


class NamespaceNotEmpty(CatalogError):
    """The namespace still has tables or namespaces."""

    status, type = 409, "NamespaceNotEmptyException"


class CommitFailed(CatalogError):
    """The commit was certainly not applied. Clients delete its files or retry it."""

    status, type = 409, "CommitFailedException"


class UnprocessableEntity(CatalogError):
    """A property is both updated and removed."""

    status, type = 422, "UnprocessableEntityException"


class CommitStateUnknown(CatalogError):
    """The change may have been applied. Clients keep its files."""

    type = "CommitStateUnknownException"


class ServiceUnavailable(CatalogError):
    """The request can be repeated safely."""

    status, type = 503, "ServiceUnavailableException"


_KINDS: Final[tuple[tuple[type[ObjstoreError], type[CatalogError]], ...]] = (
    (store.NoSuchBucket, NoSuchWarehouse),
    (store.Denied, Forbidden),
    # A snapshot or a master key. With 404, clients would take the table for dropped.
    (store.NotFound, Forbidden),
    (store.InvalidRequest, BadRequest),
    (store.Unavailable, ServiceUnavailable),
    # Never 409, which clients read as "the table exists" or "another writer was first".
    (store.Conflict, ServiceUnavailable),
)


def translated(error: ObjstoreError) -> CatalogError:
    """Return the response for an error of the store that has not changed the catalog."""
    kind = next((ours for theirs, ours in _KINDS if isinstance(error, theirs)), CatalogError)
    return kind(public_message(error))


def public_message(error: ObjstoreError) -> str:
    """Return what an S3 client would be told. Internal causes go only to the log."""
    row = error_code(error)
    return f"{row.code}: {row.message if row.is_internal else error.message or row.message}"
