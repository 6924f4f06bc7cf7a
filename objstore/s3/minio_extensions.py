"""MinIO's extensions of the S3 and STS APIs that this store lacks. A request for one gets 501 NotImplemented with its name.

The table follows the sources of minio-go 7.4, minio-java 9.0, minio-js 8.0 and minio-py 7.2.
The manual's list is generated from it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.model.errors import (
    BucketAlreadyExists,
    BucketAlreadyOwnedByYou,
    BucketNotEmpty,
    NotImplementedByStore,
    ObjstoreError,
)
from objstore.s3.request import S3Request
from objstore.s3.syntax.header_plan import MINIO_PREFIX, PLANS, RDMA_HEADER, SNOWBALL_HEADER
from objstore.s3.syntax.xml import Element

__all__ = [
    "EXTENSIONS",
    "Extension",
    "Place",
    "blamed_on_extension",
    "refuse_field",
    "refuse_headers",
    "refuse_parameters",
    "refuse_sts",
    "without_extensions",
]

_NAME_CHARACTERS_MAX: Final = 128
_OFF: Final = frozenset({"", "false", "f", "0"})


class Place(Enum):
    """The part of a request that names an extension."""

    HEADER = "header"
    PARAMETER = "query parameter"
    FIELD = "form field"
    ELEMENT = "XML element"
    STS = "STS action or parameter"


class Extension(NamedTuple):
    """One missing feature."""

    feature: str
    place: Place
    names: tuple[str, ...]
    """A header name that ends with `*` is a prefix."""
    advice: str = ""
    applies: Callable[[S3Request], bool] = lambda _: True
    """False if the header changes nothing in this request, or only its errors."""
    overcomes: tuple[type[ObjstoreError], ...] = ()
    """The errors that the header prevents on MinIO."""

    def error(self, name: str) -> NotImplementedByStore:
        name = name[:_NAME_CHARACTERS_MAX]
        text = f"MinIO's extension {name} ({self.feature}) is not implemented. {self.advice}"
        detail = {"header" if self.place is Place.HEADER else "operation": name}
        return NotImplementedByStore(text.rstrip(), **detail)


def _is_inside_archive(request: S3Request) -> bool:
    return b".zip/" in (request.key or request.query.first.get("prefix", "").encode())


def _is_archive_upload(request: S3Request) -> bool:
    is_on = request.headers[SNOWBALL_HEADER].strip().lower() == "true"
    return is_on and request.method in {"PUT", "POST"}


def _deletes_objects(request: S3Request) -> bool:
    """An empty bucket is deleted as usual."""
    return "delete" in request.query if request.key is None else request.method == "DELETE"


_UNKNOWN: Final = Extension("another feature", Place.HEADER, (f"{MINIO_PREFIX}*",))

EXTENSIONS: Final = (
    Extension(
        "files inside a ZIP archive",
        Place.HEADER,
        ("x-minio-extract",),
        "Download the archive and extract it.",
        _is_inside_archive,
    ),
    Extension(
        "extraction of an uploaded archive",
        Place.HEADER,
        (SNOWBALL_HEADER,),
        "Upload its files as separate objects.",
        _is_archive_upload,
    ),
    Extension(
        "forced deletion",
        Place.HEADER,
        ("x-minio-force-delete",),
        "Nothing was deleted. Delete each version instead, for example with `mc rm --recursive --versions --force`.",
        _deletes_objects,
        (BucketNotEmpty,),
    ),
    Extension(
        "forced creation of an existing bucket",
        Place.HEADER,
        ("x-minio-force-create",),
        "The bucket is unchanged.",
        lambda _: False,
        (BucketAlreadyExists, BucketAlreadyOwnedByYou),
    ),
    Extension(
        "user metadata under MinIO's prefix",
        Place.HEADER,
        ("x-minio-meta-*",),
        "Use the prefix x-amz-meta- instead.",
    ),
    Extension(
        "replication from a MinIO server",
        Place.HEADER,
        ("x-minio-source-*", "x-minio-replication-*", "x-minio-check-replication-ready"),
        "Copy the data with objstore-node import.",
    ),
    Extension("RDMA transfers", Place.HEADER, (RDMA_HEADER,), "Send the data in the HTTP body."),
    Extension("object lambdas and prompts", Place.PARAMETER, ("lambdaArn",)),
    Extension(
        "a check of the replication targets",
        Place.PARAMETER,
        ("replication-check",),
        "Use objstore-node target test.",
    ),
    Extension("cancellation of a resync", Place.PARAMETER, ("replication-reset-cancel",)),
    Extension("rate limits", Place.PARAMETER, ("qos", "qos-metrics")),
    Extension(
        "inventory jobs",
        Place.PARAMETER,
        ("minio-inventory",),
        "Use PutBucketInventoryConfiguration instead.",
    ),
    Extension(
        "fan-out upload",
        Place.FIELD,
        ("x-minio-fanout-list",),
        "Upload the object once, and copy it to the other keys.",
    ),
    Extension(
        "exceptions to versioning",
        Place.ELEMENT,
        ("ExcludedPrefixes", "ExcludeFolders", "PurgeOnDelete"),
        "Remove unwanted versions with a NoncurrentVersionExpiration rule.",
    ),
    Extension(
        "expiration of all versions",
        Place.ELEMENT,
        ("ExpiredObjectAllVersions", "DelMarkerExpiration", "AllVersionsExpiration"),
        "Combine Expiration with NoncurrentVersionExpiration instead.",
    ),
    Extension("compression", Place.ELEMENT, ("Compression", "NoncurrentVersionCompression")),
    Extension(
        "other ways to sign in",
        Place.STS,
        ("AssumeRoleWithCertificate", "AssumeRoleWithCustomToken"),
        "Use AssumeRoleWithWebIdentity or AssumeRoleWithLDAPIdentity.",
    ),
    Extension("revocation of sessions by type", Place.STS, ("TokenRevokeType",)),
    Extension("several LDAP directories", Place.STS, ("ConfigName",)),
    _UNKNOWN,
)

_BY_NAME: Final = {
    place: {name: one for one in EXTENSIONS if one.place is place for name in one.names}
    for place in Place
}
_PARAMETERS: Final = _BY_NAME[Place.PARAMETER]
_NEVER_PROXIED: Final = "x-minio-source-proxy-request"
"""Asks MinIO not to forward a read to another site, which this store never does."""
_ON_IF_PRESENT: Final = frozenset({"Compression", "NoncurrentVersionCompression"})
_DEFAULT_CONFIGURATION: Final = ("ConfigName", "_")


def refuse_headers(request: S3Request) -> None:
    """Raise for a header that asks for an extension."""
    for name in PLANS[tuple(request.headers)].extensions:
        if (extension := _requested(name, request)) and extension.applies(request):
            raise extension.error(name)


def blamed_on_extension(error: ObjstoreError, request: S3Request) -> ObjstoreError:
    """Return the 501 error of an extension that would have prevented `error`, with its cause, or else `error`."""
    for name in PLANS[tuple(request.headers)].extensions:
        if (extension := _requested(name, request)) and isinstance(error, extension.overcomes):
            return extension._replace(advice=error.message or extension.advice).error(name)
    return error


def _requested(header: str, request: S3Request) -> Extension | None:
    """Return the extension of a header, unless its value switches it off."""
    for name, extension in _BY_NAME[Place.HEADER].items():
        if header == name or (name[-1] == "*" and header.startswith(name[:-1])):
            is_data = name == "x-minio-meta-*"
            is_off = not is_data and request.headers[header].strip().lower() in _OFF
            return None if is_off or header == _NEVER_PROXIED else extension
    return None


def refuse_parameters(names: Iterable[str]) -> None:
    """Raise for a query parameter that selects an extension."""
    for name in names:
        if name in _PARAMETERS:
            raise _PARAMETERS[name].error(name)


def refuse_field(name: str) -> None:
    """Raise for a field of a form upload that asks for an extension. MinIO also reads its headers from fields."""
    name = name.lower()
    if name.startswith(MINIO_PREFIX):
        raise _BY_NAME[Place.FIELD].get(name, _UNKNOWN).error(name)


def refuse_sts(parameters: Mapping[str, str]) -> None:
    """Raise for an STS action or parameter that is an extension."""
    used = (pair[0] for pair in parameters.items() if pair[1] and pair != _DEFAULT_CONFIGURATION)
    for name in (parameters.get("Action", ""), *used):
        if extension := _BY_NAME[Place.STS].get(name):
            raise extension.error(name)


def without_extensions(element: Element) -> Element:
    """Return a document without the extensions that are empty or `false`, as SDKs send them. Raises for any other."""
    kept = []
    for child in element.children:
        extension = _BY_NAME[Place.ELEMENT].get(child.name)
        if extension is None:
            kept.append(without_extensions(child))
        elif child.children or child.text.strip() not in _OFF or child.name in _ON_IF_PRESENT:
            raise extension.error(child.name)
    return replace(element, children=tuple(kept))
