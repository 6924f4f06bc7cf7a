"""The entries of `mc admin trace`: audit records in MinIO's trace format.

Only the values of the headers and query parameters listed here are shown, so that an unknown one cannot reveal a secret.
Bodies are never recorded. `mc` prints all text as it is, so characters that are not printable are percent-encoded.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote, unquote

import msgspec

from objstore.api.edge import Edge
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.observability.audit import RequestRecord
from objstore.observability.live_trace import Entry, LiveTrace
from objstore.s3.routing.hosts import read_host
from objstore.s3.syntax.dates import iso_date
from objstore.server.gateway.audit_log import AuditFormat

__all__ = ["TraceEntries", "redacted_query"]

_HIDDEN: Final = "*REDACTED*"
_S3_TYPE, _INTERNAL_TYPE = 4, 8
_NS_PER_SECOND: Final = 10**9
_CHARS_MAX: Final = 2048
_ITEMS_MAX: Final = 64
_HEADERS: Final = re.compile(
    r"""accept(-encoding|-ranges)? | access-control-.* | amz-sdk-(invocation-id|request) | cache-control | connection
    | content-(disposition|encoding|language|length|range|type) | date | etag | expect | expires | host | if-.* | last-modified
    | origin | range | retry-after | transfer-encoding | user-agent | vary | via | x-forwarded-(for|host|port|proto) | x-real-ip
    | x-amzn-requestid | x-amz-(
        acl | bucket-region | bypass-governance-retention | checksum-(algorithm|mode|type)
        | copy-source(-if-.*|-range|-version-id)?
        | date | decoded-content-length | delete-marker | expiration | id-2 | (metadata|tagging)-directive | mp-parts-count
        | object-attributes | object-lock-.* | replication-status | request-id | sdk-checksum-algorithm
        | server-side-encryption(-aws-kms-key-id|-customer-algorithm)? | storage-class | tagging-count | trailer | version-id
    )""",
    re.VERBOSE,
)
_PARAMETERS: Final = re.compile(
    r"""action | bucket | continuation-token | delimiter | encoding-type | events | expires | fetch-owner | id | list-type
    | ((key|part-number|upload-id|version-id)-)?marker | max-(buckets|keys|parts|uploads) | metadata | partnumber | prefix
    | response-[a-z-]+ | start-after | suffix | uploadid | versionid | x-amz-(algorithm|date|expires|signedheaders) | x-id""",
    re.VERBOSE | re.IGNORECASE,
)
_PARAMETER_NAME: Final = re.compile(r"[A-Za-z][\w.-]{0,63}", re.ASCII)
_MISPLACED_SECRET: Final = re.compile(
    r"((?:signature|security-token)(?:=|%(?:25)*3D)).*", re.IGNORECASE | re.DOTALL
)
"""A presigned URL that was escaped once too often has its signature in the path or in another value."""


class TraceEntries:
    """Formats finished requests for the watchers that want them."""

    def __init__(self, trace: LiveTrace, audit: AuditFormat, edge: Edge) -> None:
        self._trace = trace
        self._audit = audit
        self._clock = edge.clock
        self._names = edge.names

    def publish(self, record: RequestRecord, scope: Mapping[str, Any], seconds: float) -> None:
        is_s3 = record.api in {"s3", "website"} or bool(record.api == "console" and record.bucket)
        entry = None
        for queue in self._trace.queues(record.status, seconds, is_s3=is_s3):
            if queue.is_full:
                queue.dropped += 1
            else:
                entry = entry or self._entry(record, scope, seconds, is_s3=is_s3)
                queue.put(entry)

    def _entry(
        self, record: RequestRecord, scope: Mapping[str, Any], seconds: float, *, is_s3: bool
    ) -> Entry:
        line, ended = self._audit.request(record, scope, seconds), self._clock.now()
        started = iso_date(Instant(ended - round(seconds * MS_PER_SECOND)), 1)
        headers, path = _headers(scope["headers"]), unquote(record.path)
        if line["access_key"] and "Authorization" in headers:
            headers["Authorization"] = [_printable(f"Credential={line['access_key']}/{_HIDDEN}")]
        if bucket := self._bucket_in_host(record, headers.get("Host", [""])[0]):
            path = f"/{bucket}{path}"
        path, duration = _printable(path), round(seconds * _NS_PER_SECOND)
        facts = ("principal", "access_key", "decision", "reason", "request_id")
        document = {
            "type": _S3_TYPE if is_s3 else _INTERNAL_TYPE,
            "nodename": self._trace.node,
            "funcname": _function_name(record),
            "time": started,
            "path": path,
            "dur": duration,
            "bytes": record.bytes_in + record.bytes_out,
            "error": record.error,
            "custom": {name: _printable(str(line[name])) for name in facts if line[name]},
            "http": {
                "request": {
                    "time": started,
                    "proto": f"HTTP/{scope.get('http_version', '1.1')}",
                    "method": record.method,
                    "path": path,
                    "rawquery": redacted_query(scope["query_string"]),
                    "headers": headers,
                    "client": _printable(record.source),
                },
                "response": {
                    "time": iso_date(ended, 1),
                    "headers": _headers(record.response_headers),
                    "statuscode": record.status,
                },
                "stats": {
                    "inputbytes": record.bytes_in,
                    "outputbytes": record.bytes_out,
                    "latency": duration,
                    "timetofirstbyte": round(record.first_byte_s * _NS_PER_SECOND),
                },
            },
        }
        return Entry(ended, msgspec.json.encode(document) + b"\n")

    def _bucket_in_host(self, record: RequestRecord, host: str) -> str | None:
        if record.api == "s3":
            return read_host(host, self._names).bucket
        return record.bucket if record.api == "website" else None


def _function_name(record: RequestRecord) -> str:
    """MinIO's names for its admin API start with `admin.`."""
    if record.api == "minio-admin":
        return record.access.action.replace(":", ".") if record.access else "admin.Unknown"
    return f"{record.api}.{record.operation or record.method}"


def _printable(text: str) -> str:
    text = _MISPLACED_SECRET.sub(rf"\1{_HIDDEN}", text[:_CHARS_MAX]) if _may_assign(text) else text
    if text.isprintable():
        return text[:_CHARS_MAX]
    return "".join(
        one if one.isprintable() else quote(one, errors="replace") for one in text[:_CHARS_MAX]
    )


def _may_assign(text: str) -> bool:
    return "=" in text or "%" in text


@lru_cache(maxsize=256)
def _header_name(name: bytes) -> tuple[str, bool]:
    """Return the name as Go spells it, and whether its value is shown."""
    text = name.decode("latin-1").lower()
    spelled = "-".join(map(str.capitalize, text.split("-")))
    return _printable(spelled), _HEADERS.fullmatch(text) is not None


def _headers(pairs: Iterable[tuple[bytes, bytes]]) -> dict[str, list[str]]:
    headers: dict[str, list[str]] = {}
    for raw_name, value in list(pairs)[:_ITEMS_MAX]:
        name, is_shown = _header_name(raw_name)
        shown = _printable(value.decode(errors="replace")) if is_shown else _HIDDEN
        headers.setdefault(name, []).append(shown)
    return headers


def redacted_query(raw: bytes) -> str:
    shown = []
    for pair in raw.decode("latin-1").split("&")[:_ITEMS_MAX] if raw else ():
        name, equals, value = pair.partition("=")
        if _PARAMETER_NAME.fullmatch(name) is None:
            shown.append(_HIDDEN)
        else:
            is_shown = not value or _PARAMETERS.fullmatch(name)
            shown.append(name + equals + (_printable(value) if is_shown else _HIDDEN))
    return "&".join(shown)
