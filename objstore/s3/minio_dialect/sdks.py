"""The differences that MinIO's SDKs need."""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.encryption import DefaultEncryption
from objstore.model.errors import NotImplementedByStore
from objstore.model.lifecycle.actions import CLASS_ORDER
from objstore.s3.minio_dialect.difference import Difference, user_agent
from objstore.s3.objects.copy_source import with_literal_plus
from objstore.s3.operation import Decoder, Encoder
from objstore.s3.outputs import (
    CompleteMultipartUploadOutput,
    CopyObjectOutput,
)
from objstore.s3.reply import Reply
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.dates import parse_http_date
from objstore.s3.syntax.xml import Element

__all__ = ["FOR_SDKS"]

_SOURCE: Final = "x-amz-copy-source"
_SOURCE_DATES: Final = (f"{_SOURCE}-if-modified-since", f"{_SOURCE}-if-unmodified-since")
_OLD_JAVA: Final = re.compile(r"minio-java/(?:[0-7]|8\.[0-5])\.")
_GRANTEE: Final = re.compile(rb'<Grantee [^>]*xsi:type="(\w+)">')


def _status_200(encode: Encoder, output: object, request: S3Request) -> Reply:
    return replace(encode(output, request), status=200)


def _only_requested_checksum(
    encode: Encoder, output: CompleteMultipartUploadOutput, request: S3Request
) -> Reply:
    is_shown = output.is_checksum_asked and not _OLD_JAVA.search(user_agent(request))
    return encode(output if is_shown else replace(output, checksum=None), request)


def _etag_header(encode: Encoder, output: CopyObjectOutput, request: S3Request) -> Reply:
    reply = encode(output, request)
    return replace(reply, headers=[*reply.headers, (b"ETag", f'"{output.etag}"'.encode())])


def _grantee_types(encode: Encoder, output: object, request: S3Request) -> Reply:
    reply = encode(output, request)
    return replace(reply, body=_GRANTEE.sub(rb"\g<0><Type>\1</Type>", reply.body))


def _only_default_encryption(
    encode: Encoder, output: DefaultEncryption | None, request: S3Request
) -> Reply:
    """Other clients still see the options that are on."""
    if output is not None and "minio-java" in user_agent(request):
        output = None if output.mode is None else DefaultEncryption(output.mode, output.key_id)
    reply = encode(output, request)
    body = reply.body.replace(b"<BucketKeyEnabled>false</BucketKeyEnabled>", b"")
    return replace(reply, body=body)


def _lower_case_filter_names(encode: Encoder, output: object, request: S3Request) -> Reply:
    reply = encode(output, request)
    body = reply.body.replace(b"<Name>Prefix<", b"<Name>prefix<")
    return replace(reply, body=body.replace(b"<Name>Suffix<", b"<Name>suffix<"))


def _prefix_in_empty_filter(encode: Encoder, output: object, request: S3Request) -> Reply:
    reply = encode(output, request)
    body = reply.body.replace(b"<Filter></Filter>", b"<Filter><Prefix></Prefix></Filter>")
    return replace(reply, body=body)


def _without_malformed_dates(headers: Headers) -> Headers:
    return {
        name: value
        for name, value in headers.items()
        if name not in _SOURCE_DATES or parse_http_date(value) is not None
    }


def _blank_keep_alive(encode: Encoder, output: object, request: S3Request) -> Reply:
    reply = encode(output, request)
    return reply if "ping" in request.query else replace(reply, body=b" ")


def _lifecycle(decode: Decoder, request: S3Request, root: Element) -> Any:
    rules = []
    for rule in root.children:
        for action in rule.children:
            tier = action.text_of("StorageClass") if action.name.endswith("Transition") else None
            if tier and tier not in CLASS_ORDER:
                raise NotImplementedByStore(
                    f"MinIO's extension of remote tiers ({tier[:64]}) is not implemented. "
                    f"StorageClass must be one of {', '.join(CLASS_ORDER[1:])}.",
                    operation=action.name,
                )
        has_filter = any(child.name in {"Filter", "Prefix"} for child in rule.children)
        rules.append(
            rule if has_filter else replace(rule, children=(*rule.children, Element("Filter")))
        )
    return decode(request, replace(root, children=tuple(rules)))


FOR_SDKS: Final = (
    Difference(
        ("CompleteMultipartUpload",),
        "returns a CRC64NVME checksum that the client did not ask for",
        "returns a checksum only if the upload asked for one, and never to minio-java before 8.6",
        "minio-java 8.5 cannot parse the result, and reports a null ETag",
        encode=_only_requested_checksum,
    ),
    Difference(
        ("CopyObject",),
        "the ETag is in the body",
        "it is also in the header `ETag`",
        "minio-js reports an empty ETag",
        encode=_etag_header,
    ),
    Difference(
        ("CopyObject", "UploadPartCopy"),
        "a condition with a malformed date gets 400",
        "it is ignored",
        "minio-js can send `Invalid Date`",
        headers=_without_malformed_dates,
    ),
    Difference(
        ("CopyObject", "UploadPartCopy"),
        "`+` in the source key is a space",
        "it is a plus sign",
        "minio-js does not encode it",
        request=with_literal_plus,
        client="minio-js",
    ),
    Difference(
        ("GetBucketAcl", "GetObjectAcl"),
        "the type of a grantee is an attribute",
        "it is also in the element `Type`",
        "minio-java from 8.6 cannot parse the ACL",
        encode=_grantee_types,
    ),
    Difference(
        ("GetBucketReplication",),
        "a `Filter` can be empty",
        "it then has an empty `Prefix`",
        "minio-java cannot parse the configuration",
        encode=_prefix_in_empty_filter,
    ),
    Difference(
        ("GetBucketLifecycleConfiguration",),
        "a `Filter` can be empty",
        "it then has an empty `Prefix`",
        "minio-java cannot parse the configuration",
        encode=_prefix_in_empty_filter,
        client="minio-java",
    ),
    Difference(
        ("GetBucketEncryption",),
        "always has `BucketKeyEnabled`",
        "has it only if it is true. minio-java gets nothing but the default algorithm and key",
        "minio-java 8 cannot parse the configuration",
        encode=_only_default_encryption,
    ),
    Difference(
        ("PutBucketTagging",),
        "status 204",
        "status 200",
        "minio-js reports an error",
        encode=_status_200,
    ),
    Difference(
        ("DeleteBucketReplication",),
        "status 204",
        "status 200",
        "minio-go reports an error",
        encode=_status_200,
        client_without_setting="minio-go",
    ),
    Difference(
        ("GetBucketNotificationConfiguration",),
        "filter rules are named `Prefix` and `Suffix`",
        "they are named `prefix` and `suffix`",
        "`mc event rm` does not find the rule",
        encode=_lower_case_filter_names,
        client="minio",
        client_without_setting="minio",
    ),
    Difference(
        ("ListenBucketNotification",),
        "a line without records keeps the connection alive",
        "a space does, unless the request has `ping`",
        "minio-java delivers the line as a notification without events",
        encode=_blank_keep_alive,
        client_without_setting="minio-java",
    ),
    Difference(
        ("PutBucketLifecycleConfiguration",),
        "MalformedXML for a rule without `Filter`, and for an unknown storage class",
        "such a rule selects all objects, and such a class gets NotImplemented as a remote tier",
        "MinIO needs no filter, and its clients name a tier as a storage class",
        decode=_lifecycle,
    ),
)
