"""Decoders of a request's target: bucket, key, version ID and upload ID."""

from __future__ import annotations

from typing import TypeVar

from objstore.model.errors import InvariantError, MalformedXml
from objstore.model.names import BucketName, ObjectKey, UploadId, VersionId
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import parse_version_id
from objstore.s3.syntax.xml import Element

__all__ = ["bucket_of", "document_of", "key_of", "required", "upload_of", "version_of"]

Thing = TypeVar("Thing")


def bucket_of(request: S3Request) -> BucketName:
    """Routing guarantees that the request has a bucket."""
    if request.bucket is None:
        raise InvariantError("a bucket operation came without a bucket")
    return BucketName(request.bucket)


def key_of(request: S3Request) -> ObjectKey:
    """Routing guarantees that the request has a key."""
    if request.key is None:
        raise InvariantError("an object operation came without a key")
    return request.key


def version_of(request: S3Request) -> VersionId | None:
    """Return `versionId`. Raises `InvalidArgument` for a malformed one (s3 rule 4.15.6)."""
    text = request.query.first.get("versionId")
    return None if text is None else parse_version_id(text)


def upload_of(request: S3Request) -> UploadId:
    """Return `uploadId` unvalidated: a malformed ID is treated like an unknown one."""
    return UploadId(request.query.get("uploadId") or "")


def document_of(document: Element | None, root: str) -> Element:
    """Return the document. Raises `MalformedXml` without one, or for another root (s3 rule 1.6.4)."""
    if document is None or document.name != root:
        raise MalformedXml
    return document


def required(part: Thing | None) -> Thing:
    """Return a required part of a document, or raise `MalformedXml` if it is missing."""
    if part is None:
        raise MalformedXml
    return part
