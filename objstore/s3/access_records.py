"""The record format of server access logs: one line of 26 fields, separated by spaces.

Every byte of a client's text that could end a field or a line is percent-encoded, and credentials in URLs are replaced.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

from msgspec import Struct

from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.s3.request import S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.s3.signature import Mechanism
from objstore.s3.syntax.dates import http_date

__all__ = ["AccessRecord", "format_record", "operation_name"]

_PLAIN: Final = bytes(byte for byte in range(0x21, 0x7F) if byte not in b'"\\')
_IS_PLAIN: Final = re.compile(r"[!#-\[\]-~]{1,1024}").fullmatch
_HEADER_CHARS_MAX: Final = 1024
_URI_CHARS_MAX: Final = 8192
_PARAMETER: Final = re.compile(r"(?<=[?&])([^=&?]*)=[^&?]*")
_SECRET: Final = re.compile(
    r"signature|security-token|customer-key|password|^policy$", re.IGNORECASE
)
_AUTHENTICATION: Final = {
    Mechanism.V4_HEADER: "SigV4 - AuthHeader",
    Mechanism.V4_PRESIGNED: "SigV4 - QueryString",
    Mechanism.V2_HEADER: "SigV2 - AuthHeader",
    Mechanism.V2_PRESIGNED: "SigV2 - QueryString",
}
"""Signature version, cipher suite and authentication type."""
_NAMES: Final = {
    "AbortMultipartUpload": "REST.DELETE.UPLOAD",
    "CompleteMultipartUpload": "REST.POST.UPLOAD",
    "CopyObject": "REST.COPY.OBJECT",
    "CreateBucketSnapshot": "REST.PUT.SNAPSHOT",
    "DeleteBucketSnapshot": "REST.DELETE.SNAPSHOT",
    "DeleteObjects": "REST.POST.MULTI_OBJECT_DELETE",
    "ListBucketSnapshots": "REST.GET.SNAPSHOTS",
    "ListObjectVersions": "REST.GET.BUCKETVERSIONS",
    "ListParts": "REST.GET.UPLOAD",
    "PostObject": "REST.POST.OBJECT",
    "PreflightRequest": "REST.OPTIONS.PREFLIGHT",
    "UploadPart": "REST.PUT.PART",
    "UploadPartCopy": "REST.COPY.PART",
}
_RESOURCES: Final = {"policy": "BUCKETPOLICY", "logging": "LOGGING_STATUS"}


class AccessRecord(Struct, frozen=True, kw_only=True, gc=False):
    """The fields of a record. Empty ones are written as `-`."""

    at: Instant
    operation: str
    requester: str
    request_id: str
    key: bytes | None = None
    version_id: str | None = None
    peer: str = ""
    request: S3Request | None = None
    """None for a record that has no HTTP request of its own."""
    mechanism: Mechanism = Mechanism.ANONYMOUS
    status: int = 0
    error: str = ""
    bytes_sent: int = 0
    size: int | None = None
    total_ms: int | None = None
    host_id: str = ""
    is_acl_required: bool = False


def operation_name(name: str, request: S3Request) -> str:
    """Return `REST.<method>.<resource>` or `WEBSITE.<method>.OBJECT`."""
    resource = "BUCKET" if request.key is None else "OBJECT"
    if name in _NAMES:
        return _NAMES[name]
    if name.startswith("Website"):
        return f"WEBSITE.{_word(request.method)}.OBJECT"
    operation = OPERATIONS_BY_NAME.get(name)
    if operation is not None and operation.flags:
        flag = operation.flags[0]
        is_qualified = request.key is not None and flag in {"tagging", "attributes"}
        words = re.sub(r"(?=[A-Z])|-", "_", flag).upper()
        resource = _RESOURCES.get(flag) or f"{'OBJECT_' * is_qualified}{words}"
    return f"REST.{_word(request.method)}.{resource}"


def format_record(bucket: BucketRecord, record: AccessRecord) -> str:
    _, day, month, year, time, _ = http_date(record.at).split()
    line, referer, agent, host, tls = "-", "-", "-", "-", "-"
    if (request := record.request) is not None:
        raw, headers = request.raw, request.headers
        uri = raw.raw_path + b"?" * bool(raw.raw_query) + raw.raw_query
        target = _redacted(quote(uri, safe=_PLAIN))[:_URI_CHARS_MAX]
        line = f'"{_word(request.method)} {target} HTTP/1.1"'
        referer = _quoted(_redacted(headers.get("referer", "")))
        agent = _quoted(headers.get("user-agent", ""))
        host = _word(headers.get("host") or request.host)
        tls = f"TLSv{raw.tls_version}" if raw.tls_version else "-"
    return (
        f"{bucket.owner} {bucket.name} [{day}/{month}/{year}:{time} +0000] {_word(record.peer)} "
        f"{_word(record.requester)} {record.request_id} {record.operation} "
        f"{quote(record.key) if record.key else '-'} {line} {record.status or '-'} "
        f"{record.error or '-'} {record.bytes_sent or '-'} {_number(record.size)} "
        f"{_number(record.total_ms)} - {referer} {agent} {_word(record.version_id)} "
        f"{record.host_id or '-'} {_AUTHENTICATION.get(record.mechanism, '- - -')} {host} {tls} - "
        f"{'Yes' if record.is_acl_required else '-'}\n"
    )


def _redacted(url: str) -> str:
    def hide(parameter: re.Match[str]) -> str:
        return f"{parameter[1]}=XXXX" if _SECRET.search(unquote(parameter[1])) else parameter[0]

    return _PARAMETER.sub(hide, url)


def _word(text: str | None, safe: bytes = _PLAIN) -> str:
    if not text or _IS_PLAIN(text):
        return text or "-"
    return quote(text[:_HEADER_CHARS_MAX], safe=safe, errors="replace")


def _quoted(text: str) -> str:
    return f'"{_word(text, _PLAIN + b" ")}"'


def _number(value: int | None) -> str:
    return "-" if value is None else str(value)
