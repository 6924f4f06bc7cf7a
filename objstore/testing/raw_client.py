"""A raw S3 client: signs exactly what it is given and returns exactly what it receives.

SDKs correct, retry and interpret. A wire-level test must be able to send a wrong signature, an unsigned header, or a body that
differs from its declared length. The signer is written from the Signature Version 4 specification and shares no code with the
server.
"""

from __future__ import annotations

import hashlib
import hmac
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import TYPE_CHECKING, Self
from urllib.parse import quote

from objstore.testing.endpoint import Endpoint

if TYPE_CHECKING:
    from _typeshed import SupportsRead

__all__ = ["EMPTY_SHA256", "RawAnswer", "RawCall", "RawClient", "shifted"]

EMPTY_SHA256 = hashlib.sha256(b"").hexdigest()
_UNRESERVED = "-._~"
_ALGORITHM = "AWS4-HMAC-SHA256"
_TIMESTAMP_FORMAT = "%Y%m%dT%H%M%SZ"
_CACHED_SIGNING_KEYS_MAX = 64
"""A signing key serves one secret, day and region, and takes four HMAC calls to derive. The limit only bounds the memory."""


@dataclass(frozen=True, slots=True)
class RawAnswer:
    """Status, headers (lower-case names) and body as received."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def code(self) -> str:
        """The S3 error code of an error document, or an empty string."""
        text = self.body.decode("utf-8", "replace")
        _, _, after_start_tag = text.partition("<Code>")
        code, _, _ = after_start_tag.partition("</Code>")
        return code


@dataclass(frozen=True, slots=True)
class RawCall:
    """A request before it is signed. `path` is sent as it is; query names and values are encoded."""

    method: str
    path: str
    query: tuple[tuple[str, str], ...] = ()
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""

    def with_headers(self, *more: tuple[str, str]) -> Self:
        """Return the call with additional headers."""
        return replace(self, headers=(*self.headers, *more))

    @property
    def query_string(self) -> str:
        """The encoded query, in the order given."""
        return "&".join(f"{_encode(name)}={_encode(value)}" for name, value in self.query)


@dataclass
class RawClient:
    """Sends calls to one server over a keep-alive connection."""

    host: str
    port: int
    access_key: str
    secret_key: str
    region: str = "us-east-1"
    authority: str | None = None
    """The path of the CA certificate to trust for HTTPS, or None for plain HTTP."""
    timeout_s: float = 300.0
    """Socket timeout, after which `TimeoutError` is raised."""
    _connection: HTTPConnection | None = field(default=None, repr=False)

    @classmethod
    def of(cls, server: Endpoint) -> RawClient:
        """Return a client with the server's root keys."""
        authority = None if server.tls is None else str(server.tls.authority)
        return cls(
            "127.0.0.1", server.port, server.access_key, server.secret_key, authority=authority
        )

    @property
    def netloc(self) -> str:
        """Value of the Host header."""
        return f"{self.host}:{self.port}"

    def signed(  # noqa: PLR0913 - the ways of signing, right and wrong
        self,
        call: RawCall,
        *,
        payload: str | None = None,
        at: datetime | None = None,
        host: str | None = None,
        unsigned: Iterable[tuple[str, str]] = (),
        is_folded: bool = True,
        dated_by: str = "x-amz-date",
    ) -> RawCall:
        """Return the call with a Signature Version 4 in its Authorization header.

        `payload` replaces the SHA-256 of the body, `at` the current time, and `host` the Host header. `dated_by` names the header
        that carries the date. The `unsigned` headers are added after signing. With `is_folded=False`, white space in header
        values is signed as it is sent, including line ends, although the specification requires collapsing it.
        """
        timestamp = (at or _now()).strftime(_TIMESTAMP_FORMAT)
        payload_hash = hashlib.sha256(call.body).hexdigest() if payload is None else payload
        call = call.with_headers(
            ("host", host or self.netloc),
            (dated_by, timestamp),
            ("x-amz-content-sha256", payload_hash),
        )
        signed_names, signature = self._signature(
            call, payload_hash, timestamp, is_folded=is_folded
        )
        authorization = (
            f"{_ALGORITHM} Credential={self.access_key}/{self._scope(timestamp)}, "
            f"SignedHeaders={signed_names}, Signature={signature}"
        )
        return call.with_headers(("authorization", authorization), *unsigned)

    def presigned(
        self, call: RawCall, *, expires_s: int = 300, at: datetime | None = None
    ) -> RawCall:
        """Return the call with a signature in its query, as in a presigned URL. `at` is its date, by default now."""
        timestamp = (at or _now()).strftime(_TIMESTAMP_FORMAT)
        call = call.with_headers(("host", self.netloc))
        header_names = {name.lower() for name, _ in call.headers}
        query = (
            *call.query,
            ("X-Amz-Algorithm", _ALGORITHM),
            ("X-Amz-Credential", f"{self.access_key}/{self._scope(timestamp)}"),
            ("X-Amz-Date", timestamp),
            ("X-Amz-Expires", str(expires_s)),
            ("X-Amz-SignedHeaders", ";".join(sorted(header_names))),
        )
        call = replace(call, query=query)
        _, signature = self._signature(call, "UNSIGNED-PAYLOAD", timestamp)
        return replace(call, query=(*query, ("X-Amz-Signature", signature)))

    def send_stream(self, call: RawCall, body: SupportsRead[bytes]) -> RawAnswer:
        """Send a call with a streamed body. Its headers must include Content-Length."""
        return self._send(call, body)

    def send(self, call: RawCall) -> RawAnswer:
        """Send a call exactly as it is and return the response. Reconnects if the server closed the connection."""
        return self._send(call, call.body or None)

    def _send(self, call: RawCall, body: bytes | SupportsRead[bytes] | None) -> RawAnswer:
        """Send a call with this body, and read the whole response. A failure closes the connection."""
        connection = self._ensure_connection()
        self._write_head(connection, call)
        try:
            connection.endheaders()
            if body is not None:
                connection.send(body)
            response = connection.getresponse()
            content = response.read()
        except (HTTPException, OSError):
            self.close()
            raise
        headers = {name.lower(): value for name, value in response.getheaders()}
        if response.will_close:
            self.close()
        return RawAnswer(response.status, headers, content)

    def _write_head(self, connection: HTTPConnection, call: RawCall) -> None:
        """Buffer the request line and the headers of a call. Add only Host and Content-Length, and only if they are missing."""
        target = call.path
        if call.query:
            target += f"?{call.query_string}"
        connection.putrequest(call.method, target, skip_host=True, skip_accept_encoding=True)
        header_names = {name.lower() for name, _ in call.headers}
        if "host" not in header_names:
            connection.putheader("host", self.netloc)
        for name, value in call.headers:
            connection.putheader(name, value)
        declares_length = "content-length" in header_names or "transfer-encoding" in header_names
        needs_length = bool(call.body) or call.method in ("PUT", "POST")
        if needs_length and not declares_length:
            connection.putheader("content-length", str(len(call.body)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. The next call opens a new one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _ensure_connection(self) -> HTTPConnection:
        """Return the keep-alive connection, and create it first if there is none."""
        if self._connection is None:
            if self.authority is None:
                self._connection = HTTPConnection(self.host, self.port, timeout=self.timeout_s)
            else:
                context = ssl.create_default_context(cafile=self.authority)
                self._connection = HTTPSConnection(
                    self.host, self.port, timeout=self.timeout_s, context=context
                )
        return self._connection

    def _scope(self, timestamp: str) -> str:
        """Return the credential scope of a signature with this timestamp: its date, the region and the service."""
        date = timestamp[: len("YYYYMMDD")]
        return f"{date}/{self.region}/s3/aws4_request"

    def _signature(
        self, call: RawCall, payload_hash: str, timestamp: str, *, is_folded: bool = True
    ) -> tuple[str, str]:
        """Sign all headers and query parameters of a call. Return the value of SignedHeaders, and the signature in hex."""
        headers = _canonical_headers(call.headers, is_folded=is_folded)
        signed_names = ";".join(headers)
        header_lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        query = _canonical_query(call.query)
        canonical_request = (
            f"{call.method}\n{call.path}\n{query}\n{header_lines}\n{signed_names}\n{payload_hash}"
        )
        request_hash = hashlib.sha256(canonical_request.encode()).hexdigest()
        scope = self._scope(timestamp)
        string_to_sign = f"{_ALGORITHM}\n{timestamp}\n{scope}\n{request_hash}"
        key = _signing_key(self.secret_key, scope)
        signature = hmac.new(key, string_to_sign.encode(), "sha256").hexdigest()
        return signed_names, signature


def _canonical_headers(headers: Iterable[tuple[str, str]], *, is_folded: bool) -> dict[str, str]:
    """Return the headers as they are signed: sorted by lower-case name, with the values of a repeated name joined by commas.

    With `is_folded`, each value is stripped and each run of white space in it becomes one space.
    """
    values_by_name: dict[str, list[str]] = {}
    for name, value in headers:
        signed_value = " ".join(value.split()) if is_folded else value
        values_by_name.setdefault(name.lower(), []).append(signed_value)
    return {name: ",".join(values_by_name[name]) for name in sorted(values_by_name)}


def _canonical_query(query: Iterable[tuple[str, str]]) -> str:
    """Return the query string as it is signed: percent-encoded, and sorted by name and value."""
    pairs = sorted((_encode(name), _encode(value)) for name, value in query)
    return "&".join(f"{name}={value}" for name, value in pairs)


@lru_cache(maxsize=_CACHED_SIGNING_KEYS_MAX)
def _signing_key(secret_key: str, scope: str) -> bytes:
    """Derive the Signature Version 4 key for a credential scope, with one HMAC for each part of the scope."""
    key = f"AWS4{secret_key}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


def _encode(text: str) -> str:
    """Percent-encode a query name or value as Signature Version 4 requires."""
    return quote(text, safe=_UNRESERVED)


def _now() -> datetime:
    return datetime.now(UTC)  # noqa: TID251 - a client has the wall clock of its machine


def shifted(seconds: float) -> datetime:
    """Return a time relative to now, for testing clock skew and expiry."""
    return _now() + timedelta(seconds=seconds)
