"""The places where MinIO's SDKs cannot work with AWS's behavior, and what they get instead.

A difference applies with the setting `minio_dialect`, which `server` turns on. The manual's list is generated from this table.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.model.encryption import DefaultEncryption
from objstore.model.errors import NotImplementedByStore
from objstore.model.lifecycle_actions import CLASS_ORDER
from objstore.s3.operation import Decoder, Encoder, Operation
from objstore.s3.operations import OPERATIONS_BY_NAME
from objstore.s3.outputs import CompleteMultipartUploadOutput, CopyObjectOutput
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["DIFFERENCES", "Difference", "dialect_rows"]

_OLD_JAVA: Final = re.compile(r"minio-java/(?:[0-7]|8\.[0-5])\.")
_GRANTEE: Final = re.compile(rb'<Grantee [^>]*xsi:type="(\w+)">')


class Difference(NamedTuple):
    """One operation in MinIO's form. The functions take the operation's own decoder or encoder first."""

    operation: str
    aws: str
    minio: str
    reason: str
    encode: Callable[[Encoder, Any, S3Request], Reply] | None = None
    decode: Callable[[Decoder, S3Request, Any], Any] | None = None
    user_agent: str = ""
    """Clients whose User-Agent contains this get MinIO's response even without the setting."""
    is_for_all: bool = True
    """False if other clients keep AWS's response even with the setting."""


def _user_agent(request: S3Request) -> str:
    return request.headers.get("user-agent", "").lower()


def _status_200(encode: Encoder, output: object, request: S3Request) -> Reply:
    return replace(encode(output, request), status=200)


def _only_requested_checksum(
    encode: Encoder, output: CompleteMultipartUploadOutput, request: S3Request
) -> Reply:
    is_shown = output.is_checksum_asked and not _OLD_JAVA.search(_user_agent(request))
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
    if output is not None and "minio-java" in _user_agent(request):
        output = None if output.mode is None else DefaultEncryption(output.mode, output.key_id)
    reply = encode(output, request)
    body = reply.body.replace(b"<BucketKeyEnabled>false</BucketKeyEnabled>", b"")
    return replace(reply, body=body)


def _lower_case_filter_names(encode: Encoder, output: object, request: S3Request) -> Reply:
    reply = encode(output, request)
    body = reply.body.replace(b"<Name>Prefix<", b"<Name>prefix<")
    return replace(reply, body=body.replace(b"<Name>Suffix<", b"<Name>suffix<"))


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


DIFFERENCES: Final = (
    Difference(
        "CompleteMultipartUpload",
        "returns a CRC64NVME checksum that the client did not ask for",
        "returns a checksum only if the upload asked for one, and never to minio-java before 8.6",
        "minio-java 8.5 cannot parse the result, and reports a null ETag",
        encode=_only_requested_checksum,
    ),
    Difference(
        "CopyObject",
        "the ETag is in the body",
        "it is also in the header `ETag`",
        "minio-js reports an empty ETag",
        encode=_etag_header,
    ),
    *(
        Difference(
            operation,
            "the type of a grantee is an attribute",
            "it is also in the element `Type`",
            "minio-java from 8.6 cannot parse the ACL",
            encode=_grantee_types,
        )
        for operation in ("GetBucketAcl", "GetObjectAcl")
    ),
    Difference(
        "GetBucketEncryption",
        "always has `BucketKeyEnabled`",
        "has it only if it is true. minio-java gets nothing but the default algorithm and key",
        "minio-java 8 cannot parse the configuration",
        encode=_only_default_encryption,
    ),
    Difference(
        "PutBucketTagging",
        "status 204",
        "status 200",
        "minio-js reports an error",
        encode=_status_200,
    ),
    Difference(
        "DeleteBucketReplication",
        "status 204",
        "status 200",
        "minio-go reports an error",
        encode=_status_200,
        user_agent="minio-go",
    ),
    Difference(
        "GetBucketNotificationConfiguration",
        "filter rules are named `Prefix` and `Suffix`",
        "they are named `prefix` and `suffix`",
        "`mc event rm` does not find the rule",
        encode=_lower_case_filter_names,
        user_agent="minio",
        is_for_all=False,
    ),
    Difference(
        "ListenBucketNotification",
        "a line without records keeps the connection alive",
        "a space does, unless the request has `ping`",
        "minio-java delivers the line as a notification without events",
        encode=_blank_keep_alive,
        user_agent="minio-java",
    ),
    Difference(
        "PutBucketLifecycleConfiguration",
        "MalformedXML for a rule without `Filter`, and for an unknown storage class",
        "such a rule selects all objects, and such a class gets NotImplemented as a remote tier",
        "the SDKs omit an empty filter, and name a tier as a storage class",
        decode=_lifecycle,
    ),
)


def dialect_rows(*, is_enabled: bool) -> Mapping[str, Operation]:
    """Return the rows that replace those of the operations table, by name."""
    rows: dict[str, Operation] = {}
    for difference in DIFFERENCES:
        row = rows.get(difference.operation, OPERATIONS_BY_NAME[difference.operation])
        if is_enabled and difference.is_for_all:
            rows[row.name] = _adapted(row, difference)
        elif difference.user_agent:
            encode = partial(_by_client, difference.user_agent, _adapted(row, difference), row)
            rows[row.name] = replace(row, encode=encode)
    return rows


def _adapted(row: Operation, difference: Difference) -> Operation:
    if difference.encode is not None and row.encode is not None:
        row = replace(row, encode=partial(difference.encode, row.encode))
    if difference.decode is not None and row.decode is not None:
        row = replace(row, decode=partial(difference.decode, row.decode))
    return row


def _by_client(
    user_agent: str, minio: Operation, aws: Operation, output: object, request: S3Request
) -> Reply:
    row = minio if user_agent in _user_agent(request) else aws
    return row.encode(output, request)  # type: ignore[misc]  # every adapted row has an encoder
