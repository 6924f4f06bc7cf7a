"""The differences in how responses show text and times."""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec.structs import replace

from objstore.s3.decode.objects import OVERRIDES
from objstore.s3.minio_dialect.difference import Difference, user_agent, without
from objstore.s3.objects.merge import MERGE_HEADERS
from objstore.s3.objects.metadata import literal_words
from objstore.s3.operation import Decoder, Encoder
from objstore.s3.outputs import (
    ObjectHead,
    PostObjectOutput,
)
from objstore.s3.reply import Reply
from objstore.s3.request import Headers, Query, S3Request
from objstore.s3.syntax.header_plan import PLANS

__all__ = ["IN_RESPONSES"]

_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_LATIN_1_CLIENTS: Final = re.compile(r"boto|minio-py|minio-js|aws-sdk-(?:j|node)|mozilla")


def _utf8_overrides(decode: Decoder, request: S3Request, document: None) -> Any:
    sent = request.query.first
    if OVERRIDES.keys().isdisjoint(sent):
        return decode(request, document)
    overrides = tuple(
        (header, value.encode().decode("latin-1"))  # The encoder writes Latin-1.
        for name, header in OVERRIDES.items()
        if (value := _CONTROL.sub(" ", sent.get(name, "")).strip())
    )
    plain = replace(request, query=Query((), without(sent, *OVERRIDES)))
    return replace(decode(plain, document), overrides=overrides)


def _utf8_metadata(encode: Encoder, output: ObjectHead, request: S3Request) -> Reply:
    reply = encode(output, request)
    texts = output.version.user and {
        f"x-amz-meta-{name}".encode(): value.encode()
        for name, value in output.version.user
        if (not value.isascii() or "\t" in value)
        and not _CONTROL.search(value)
        and value == value.strip(" \t")
    }
    if not texts or _LATIN_1_CLIENTS.search(user_agent(request)):
        return reply
    return replace(reply, headers=[(name, texts.get(name, value)) for name, value in reply.headers])


def _literal_words(headers: Headers) -> Headers:
    """The sender of a merge has already encoded what its source stores."""
    if PLANS[tuple(headers)].metadata and headers.keys().isdisjoint(MERGE_HEADERS):
        return {**headers, **literal_words(headers)}
    return headers


def _milliseconds(encode: Encoder, output: object, request: S3Request) -> Reply:
    return encode(output, replace(request, time_unit_ms=1))


def _location_with_slashes(encode: Encoder, output: PostObjectOutput, request: S3Request) -> Reply:
    return encode(replace(output, location=output.location.replace("%2F", "/")), request)


IN_RESPONSES: Final = (
    Difference(
        ("GetObject", "HeadObject"),
        "`response-*` values must be Latin-1, and non-ASCII user metadata is returned in RFC 2047 encoding",
        "both are returned in UTF-8, without control characters. Browsers, AWS's Java SDK, and the SDKs for Python and "
        "JavaScript still get encoded metadata, because they read headers as Latin-1",
        "users choose file names",
        decode=_utf8_overrides,
        encode=_utf8_metadata,
    ),
    Difference(
        ("PutObject", "CopyObject", "CreateMultipartUpload"),
        "RFC 2047 words in user metadata are decoded",
        "they are stored as sent",
        "applications decode them by themselves",
        headers=_literal_words,
    ),
    Difference(
        (
            *("ListBuckets", "ListObjects", "ListObjectsV2", "ListObjectVersions"),
            *("ListMultipartUploads", "ListParts", "CopyObject", "UploadPartCopy"),
        ),
        "times are in whole seconds",
        "they have milliseconds",
        "`mc --rewind` would choose a later version",
        encode=_milliseconds,
    ),
    Difference(
        ("GetObject", "HeadObject"),
        "a missing key gets 403 unless the caller may list the bucket",
        "it gets 404 if the caller may read that key",
        "applications test whether an object exists",
        row=lambda row: replace(row, reveals_missing_keys=True),
    ),
    Difference(
        ("PostObject",),
        "`Location` has `%2F` for each slash of the key",
        "it has slashes",
        "applications take the key from it",
        encode=_location_with_slashes,
    ),
)
