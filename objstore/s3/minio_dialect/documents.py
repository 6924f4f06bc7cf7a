"""The differences in the XML documents and bucket policies that a request may have."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.errors import InvalidRequest, MalformedPolicy, NotImplementedByStore
from objstore.policy.loose import NO_STATEMENTS, loose_bucket_policy
from objstore.s3.minio_dialect.difference import Difference
from objstore.s3.operation import BodyKind, Decoder, Encoder, Operation
from objstore.s3.outputs import (
    PolicyOutput,
)
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax import xml
from objstore.s3.syntax.xml import Element

__all__ = ["IN_DOCUMENTS"]


_PROLOG: Final = re.compile(
    rb"""\s*(?:<\?xml\s[^>]{0,100}>\s*)?(<\w+)(?:\s+xmlns=["'][^"']*["'])?"""
)
_UNSET: Final = {
    **dict.fromkeys(("AbortIncompleteMultipartUpload", "DeleteReplication", "MfaDelete"), ("",)),
    **dict.fromkeys(("And", "Tag", "Priority"), ("",)),
    "NewerNoncurrentVersions": ("", "0"),
    **{f"Checksum{algorithm.name}": ("",) for algorithm in ChecksumAlgorithm},
}
"""The texts with which serializers write an element that the application did not set."""
_BOOLEANS: Final = frozenset({"Quiet", "BucketKeyEnabled", "ExpiredObjectDeleteMarker"})
_TRUTH: Final = {"true": "true", "1": "true", "false": "false", "0": "false", "": "false"}


def _as_text(row: Operation) -> Operation:
    decode = row.decode and partial(_xml, row.decode, row.body_bytes_max)
    return replace(row, body=BodyKind.TEXT, decode=decode)


def _xml(decode: Decoder, bytes_max: int, request: S3Request, text: bytes | None) -> Any:
    """A document that AWS accepts is not rewritten."""
    if text is None:
        return decode(request, None)
    with suppress(InvalidRequest, NotImplementedByStore):
        return decode(request, xml.decode(text, bytes_max=bytes_max))
    if prolog := _PROLOG.match(text):
        text = prolog[1] + text[prolog.end() :]
    root = _tidy(xml.decode(text, bytes_max=bytes_max))
    if "uploadId" in request.query:
        root = replace(root, name="CompleteMultipartUpload")
    return decode(request, root)


def _tidy(element: Element) -> Element:
    """A filter keeps an empty condition that is its only one or is inside `And`, or it would select more objects."""
    if element.name in _BOOLEANS:
        return replace(element, text=_TRUTH.get(element.text.strip().lower(), element.text))
    children = [
        _tidy(one)
        for one in element.children
        if one.children or element.name == "And" or one.text.strip() not in _UNSET.get(one.name, ())
    ]
    if element.name in {"Tag", "FilterRule"} and element.child("Value") is None:
        children.append(Element("Value"))
    names = {one.name for one in children}
    if "Priority" in names and names.isdisjoint({"Filter", "Prefix"}):  # a replication rule
        children.append(Element("Filter"))
    return replace(element, children=tuple(children) or element.children)


def _policy(decode: Decoder, request: S3Request, text: bytes) -> Any:
    try:
        return decode(request, text)
    except MalformedPolicy:
        return decode(request, loose_bucket_policy(text))


def _empty_policy(encode: Encoder, output: PolicyOutput, request: S3Request) -> Reply:
    if output == PolicyOutput(NO_STATEMENTS):
        output = PolicyOutput(b'{"Version":"2012-10-17","Statement":[]}')
    return encode(output, request)


IN_DOCUMENTS: Final = (
    Difference(
        (
            *("CreateBucket", "DeleteObjects", "CompleteMultipartUpload", "PutBucketVersioning"),
            *(
                "PutObjectTagging",
                "PutBucketTagging",
                "PutBucketEncryption",
                "PutBucketReplication",
            ),
            *("PutObjectRetention", "PutObjectLegalHold", "PutObjectLockConfiguration"),
            *("PutBucketLifecycleConfiguration", "PutBucketNotificationConfiguration"),
        ),
        "a document must follow the schema",
        "it can have a wrong declaration or namespace, empty optional elements, `True` or `1`, and tags without a value. "
        "Unknown elements in a configuration are still rejected",
        "serializers write unset fields",
        row=_as_text,
    ),
    Difference(
        ("PutBucketPolicy",),
        "a policy must follow AWS's syntax",
        "it can have no statements, element names in any case, empty elements and repeated `Sid` values. Such a policy is "
        "[translated](import.md#minios-policies), without its Allows for user names and for actions that cannot apply",
        "django-minio-storage makes a bucket private with an empty policy",
        decode=_policy,
    ),
    Difference(  # `policy.document.widened`
        (),
        "a Deny covers only what it names",
        "it [also covers versions, and more](access.md#denies-in-minios-dialect)",
        "policies that were written for MinIO rely on it",
    ),
    Difference(
        ("GetBucketPolicy",),
        "an empty policy has one statement without effect",
        "it has none",
        "applications read it back",
        encode=_empty_policy,
    ),
)
