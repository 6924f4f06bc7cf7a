"""Decoders of the operations on one object, and of DeleteObjects."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from objstore.model.errors import (
    BadRequestError,
    KeyTooLong,
    MalformedXml,
    NotImplementedByStore,
)
from objstore.model.limits import DELETE_KEYS_MAX, FORM_FIELDS_BYTES_MAX, KEY_BYTES_MAX
from objstore.model.names import ObjectKey
from objstore.s3.decode import unsupported as refusals
from objstore.s3.decode.address import bucket_of, document_of, key_of, required, version_of
from objstore.s3.decode.conditions import (
    NO_READ_CONDITIONS,
    delete_conditions,
    read_conditions,
    write_conditions,
)
from objstore.s3.decode.new_object import new_object
from objstore.s3.inputs import (
    CopyDestination,
    CopyObjectInput,
    DeleteEntry,
    DeleteObjectInput,
    DeleteObjectsInput,
    GetObjectAttributesInput,
    GetObjectInput,
    NewObject,
    ObjectInput,
    PostObjectInput,
    PutObjectInput,
)
from objstore.s3.objects.checksums import algorithm_header, require_digest
from objstore.s3.objects.conditional import strip_etag
from objstore.s3.objects.copy_source import copy_source
from objstore.s3.objects.encryption import customer_key
from objstore.s3.objects.merge import MERGE_HEADERS, provenance_of
from objstore.s3.objects.metadata import system_metadata, user_metadata
from objstore.s3.objects.object_lock import bypass_of
from objstore.s3.objects.ranges import parse
from objstore.s3.objects.rename import RenameObjectInput, parse_rename
from objstore.s3.objects.tagging import object_tags
from objstore.s3.request import Headers, Query, S3Request
from objstore.s3.syntax.arguments import (
    invalid_argument,
    parse_count,
    parse_page_size,
    parse_part_number,
)
from objstore.s3.syntax.header_plan import PLANS
from objstore.s3.syntax.uris import is_address
from objstore.s3.syntax.xml import Element, decode

__all__ = [
    "OVERRIDES",
    "copy_object",
    "delete_object",
    "delete_objects",
    "get_object",
    "get_object_attributes",
    "object_input",
    "post_object",
    "put_object",
    "rename_object",
    "restore_object",
]

OVERRIDES: Final = {
    f"response-{name}": name
    for name in (
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-type",
        "expires",
    )
}
_NO_OVERRIDES: Final[tuple[tuple[str, str], ...]] = ()
_READ_PARAMETERS: Final = frozenset({"partNumber", "versionId", *OVERRIDES})
_DAYS: Final = re.compile(r"0*[1-9][0-9]{0,8}", re.ASCII)
_ATTRIBUTES: Final = frozenset({"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"})


def object_input(request: S3Request, _document: Element | None) -> ObjectInput:
    return ObjectInput(bucket_of(request), key_of(request), version_of(request))


def restore_object(request: S3Request, document: Element | None) -> ObjectInput:
    """Read RestoreObject (s3 rule 4.7.3). For how long and how fast does not matter; queries of archives are not offered."""
    root = document_of(document, "RestoreRequest")
    if root.child("SelectParameters") is not None or root.child("OutputLocation") is not None:
        raise NotImplementedByStore(operation="RestoreObject with a query")
    days = root.text_of("Days")
    if days is not None and _DAYS.fullmatch(days.strip()) is None:
        raise MalformedXml
    return object_input(request, None)


def put_object(request: S3Request, _document: Element | None) -> PutObjectInput:
    """Read PutObject; the body comes beside it (s3 rules 4.4 to 4.8)."""
    headers = request.headers
    if not PLANS[tuple(headers)].has_options:
        new = NewObject(system_metadata(headers), user_metadata(headers))
        return PutObjectInput(bucket_of(request), key_of(request), new)
    refusals.refuse(headers, refusals.WRITE_HEADERS)
    new, conditions = new_object(headers), write_conditions(headers)
    return PutObjectInput(
        bucket_of(request), key_of(request), new, conditions, provenance_of(headers)
    )


def post_object(request: S3Request, _document: Element | None) -> PostObjectInput:
    """Read a browser's upload, whose fields stand in the places of headers (s3 rules 2.6.8, 2.6.9)."""
    headers, form = request.headers, request.form or {}
    refusals.refuse(headers, refusals.WRITE_HEADERS)
    new = new_object(headers, decodes_words=False)
    if form.get("tagging"):
        document = decode(form["tagging"].encode(), bytes_max=FORM_FIELDS_BYTES_MAX)
        new = msgspec.structs.replace(new, tags=object_tags(document))
    put = PutObjectInput(bucket_of(request), key_of(request), new, write_conditions(headers))
    status = _FORM_STATUSES.get(form.get("success_action_status", ""), 204)
    redirect = form.get("success_action_redirect") or form.get("redirect")
    return PostObjectInput(put, status, redirect if redirect and is_address(redirect) else None)


_FORM_STATUSES: Final = {"200": 200, "201": 201}


def get_object(request: S3Request, _document: Element | None) -> GetObjectInput:
    """Read GetObject or HeadObject (s3 rules 4.1 to 4.3)."""
    headers, query = request.headers, request.query
    has_options = PLANS[tuple(headers)].has_options
    if has_options:
        refusals.refuse(headers, refusals.READ_HEADERS)
    part_number, version_id, overrides = None, None, _NO_OVERRIDES
    if not _READ_PARAMETERS.isdisjoint(query.first):
        part_number = _part_number(request)
        version_id, overrides = version_of(request), _overrides(query)
    return GetObjectInput(
        bucket_of(request),
        key_of(request),
        version_id,
        read_conditions(headers) if has_options else NO_READ_CONDITIONS,
        parse(headers["range"]) if "range" in headers else None,
        headers.get("if-range"),
        part_number,
        headers.get("x-amz-checksum-mode", "").upper() == "ENABLED",
        overrides,
        customer_key(headers) if has_options else None,
    )


def _part_number(request: S3Request) -> int | None:
    if "partNumber" not in request.query:
        return None
    number = parse_part_number(request.query.get("partNumber"))
    if "range" in request.headers:
        raise BadRequestError("Cannot specify both Range header and partNumber query parameter")
    return number


def _overrides(query: Query) -> tuple[tuple[str, str], ...]:
    """Read the `response-*` parameters (s3 rule 4.3); an empty one changes nothing."""
    found = []
    for name, header in OVERRIDES.items():
        value = query.get(name)
        if value:
            found.append((header, _header_value(name, value)))
    return tuple(found)


def _header_value(name: str, value: str) -> str:
    """Return the value. Raises `InvalidArgument` if it would not fit, or would not end, a header line."""
    if all(" " <= char <= "~" or char == "\t" or "\xa0" <= char <= "\xff" for char in value):
        return value
    raise invalid_argument(
        "Header value cannot be represented using ISO-8859-1.", name=name, value=value
    )


def get_object_attributes(
    request: S3Request, _document: Element | None
) -> GetObjectAttributesInput:
    """Read GetObjectAttributes (s3 rule 4.13.1)."""
    headers = request.headers
    refusals.refuse(headers, refusals.READ_HEADERS)
    max_parts = parse_page_size(headers.get("x-amz-max-parts"), name="x-amz-max-parts")
    marker = headers.get("x-amz-part-number-marker")
    return GetObjectAttributesInput(
        bucket=bucket_of(request),
        key=key_of(request),
        version_id=version_of(request),
        attributes=_attributes(headers),
        max_parts=max_parts,
        part_number_marker=parse_count(marker, name="x-amz-part-number-marker", default=0),
        customer_key=customer_key(headers),
    )


def _attributes(headers: Headers) -> tuple[str, ...]:
    text = headers.get("x-amz-object-attributes", "")
    names = tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))
    if not names:
        raise BadRequestError(
            "The x-amz-object-attributes header specifying the attributes to be retrieved is "
            "either missing or empty"
        )
    for name in names:
        if name not in _ATTRIBUTES:
            raise invalid_argument(
                "Invalid attribute name specified.", name="x-amz-object-attributes", value=name
            )
    return names


# --- copies -----------------------------------------------------------------------------------------------------


def copy_object(request: S3Request, _document: Element | None) -> CopyObjectInput:
    """Read CopyObject (s3 rule 4.9)."""
    headers = request.headers
    refusals.refuse(headers, refusals.WRITE_HEADERS)
    if provenance_of(headers) is not None:
        raise refusals.not_implemented(MERGE_HEADERS[0])
    replaces_metadata = _replaces(headers, "metadata")
    replaces_tags = _replaces(headers, "tagging")
    new = new_object(headers, takes_metadata=replaces_metadata, takes_tags=replaces_tags)
    destination = CopyDestination(
        new=new,
        replaces_metadata=replaces_metadata,
        replaces_tags=replaces_tags,
        has_redirect=new.system.website_redirect_location is not None,
        checksum_algorithm=algorithm_header(headers),
    )
    return CopyObjectInput(
        bucket=bucket_of(request),
        key=key_of(request),
        source=copy_source(headers),
        destination=destination,
        conditions=write_conditions(headers),
    )


def rename_object(request: S3Request, _document: Element | None) -> RenameObjectInput:
    """Read RenameObject (s3 rule 4.19)."""
    return parse_rename(bucket_of(request), key_of(request), request.headers)


def _replaces(headers: Headers, what: str) -> bool:
    """Read a directive: COPY or REPLACE (s3 rule 4.9.3)."""
    name = f"x-amz-{what}-directive"
    value = headers.get(name, "COPY")
    if value not in {"COPY", "REPLACE"}:
        raise invalid_argument(f"Unknown {what} directive.", name=name, value=value)
    return value == "REPLACE"


# --- deletes ----------------------------------------------------------------------------------------------------


def delete_object(request: S3Request, _document: Element | None) -> DeleteObjectInput:
    """Read DeleteObject; `x-amz-mfa` means nothing without MFA delete (s3 rules 4.14.2 and 4.14.8)."""
    headers = request.headers
    version_id = version_of(request)
    return DeleteObjectInput(
        bucket_of(request),
        key_of(request),
        version_id,
        delete_conditions(headers, version_id),
        bypass_of(headers),
        provenance_of(headers),
    )


def delete_objects(request: S3Request, document: Element | None) -> DeleteObjectsInput:
    """Read DeleteObjects (s3 rule 4.14.3); it is the one call where a digest is never optional (3.1.2)."""
    require_digest(request.headers)
    root = document_of(document, "Delete")
    listed = root.children_named("Object")
    if not 1 <= len(listed) <= DELETE_KEYS_MAX:
        raise MalformedXml
    entries = tuple(_delete_entry(element) for element in listed)
    return DeleteObjectsInput(
        bucket_of(request), entries, _is_quiet(root), bool(bypass_of(request.headers))
    )


def _is_quiet(root: Element) -> bool:
    text = (root.text_of("Quiet") or "false").strip().lower()
    if text not in {"true", "false"}:
        raise MalformedXml
    return text == "true"


def _delete_entry(element: Element) -> DeleteEntry:
    key = required(element.text_of("Key")).encode()
    if not key:
        raise MalformedXml
    if len(key) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(key), max_size_allowed=KEY_BYTES_MAX)
    for name, header in _ENTRY_CONDITIONS.items():
        if element.child(name) is not None:
            raise refusals.not_implemented(header)
    etag = element.text_of("ETag")
    return DeleteEntry(
        key=ObjectKey(key),
        version_id=element.text_of("VersionId") or None,
        etag=None if etag is None else strip_etag(etag),
    )


_ENTRY_CONDITIONS: Final = {
    "LastModifiedTime": "x-amz-if-match-last-modified-time",
    "Size": "x-amz-if-match-size",
}
"""The elements of an entry that S3 has for directory buckets only, by the header that means the same."""
