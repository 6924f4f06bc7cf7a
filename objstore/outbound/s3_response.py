"""Responses of a remote S3 server: their bodies, documents and errors."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final

import msgspec

from objstore.model.errors import ObjstoreError
from objstore.outbound.errors import OutboundError, transport_error
from objstore.outbound.regions import region_of_host
from objstore.runtime.lazy_imports import aiohttp
from objstore.s3.objects.merge_batch import MergeOutcome
from objstore.s3.syntax import xml

__all__ = ["Download", "Response", "entry_error", "s3_error"]

_DOCUMENT_BYTES_MAX: Final = 32 * 1024 * 1024
_RETRYABLE_CODES: Final = frozenset(
    {
        *("BadDigest", "IncompleteBody", "InternalError", "OperationAborted", "RequestTimeout"),
        *("SlowDown", "RequestRateLimitExceeded", "ConnectionClosed", "ClientDisconnect"),
    }
)
_EXPECTED_REGION: Final = re.compile(r"region .* expecting '([\w-]+)'")
_HINTS: Final = {
    "ExpiredToken": "renew the session, or use an AWS profile that renews it",
    "InvalidAccessKeyId": "check the access key",
    "SignatureDoesNotMatch": "check the secret key",
    "RequestTimeTooSkewed": "check the clocks of both machines",
}


class Response(msgspec.Struct, frozen=True):
    """A complete successful response. Header names are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes

    def document(self, root: str) -> xml.Element:
        """Parse the body. S3 can report an error in the body of a 200 response."""
        found = _parse(self.body)
        if found is not None and found.name == "Error":
            raise s3_error(self, "the server")
        if found is None or found.name != root:
            cause = f"the response is not a complete {root} document; check that the address is an S3 endpoint"
            raise OutboundError(cause, retryable=True)
        return found


class Download:
    """A successful response whose body has not been read. Header names are in lower case."""

    def __init__(self, response: aiohttp.ClientResponse, host: str) -> None:
        self.status = response.status
        headers: dict[str, str] = {}
        for sent, value in response.headers.items():
            name = sent.lower()
            headers[name] = f"{headers[name]},{value}" if name in headers else value
        self.headers = headers
        self._content = response.content
        self._host = host
        self.release = response.release

    def is_transcoded(self, size: int | None) -> bool:
        """Whether the body seems to be compressed or decompressed in transit. `size` is its expected length, if known."""
        encoding = self.headers.get("content-encoding", "identity")
        length = self.headers.get("content-length")
        return (
            length is None
            or (size is not None and length != str(size))
            or self.headers.get("etag", "").startswith("W/")
            or self.headers.get("x-goog-stored-content-encoding", encoding) != encoding
        )

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the body. Raises `OutboundError` if it ends before its Content-Length."""
        try:
            while chunk := await self._content.readany():
                yield chunk
        except (aiohttp.ClientError, OSError) as error:
            raise transport_error(error, self._host) from error

    async def read(self, bytes_max: int = _DOCUMENT_BYTES_MAX) -> bytes:
        pieces, size = [], 0
        async for chunk in self.chunks():
            pieces.append(chunk)
            size += len(chunk)
            if size > bytes_max:
                cause = f"{self._host} sent a response of more than {bytes_max} bytes"
                raise OutboundError(cause, retryable=False)
        return b"".join(pieces)


def _parse(body: bytes) -> xml.Element | None:
    try:
        return xml.decode(body.lstrip(), bytes_max=_DOCUMENT_BYTES_MAX)
    except ObjstoreError:
        return None


def entry_error(outcome: MergeOutcome, host: str) -> OutboundError | None:
    status, code = outcome.status, outcome.code
    if outcome == MergeOutcome():
        return None
    cause = f"{host} responded with {status} {code}: {outcome.message}"
    return OutboundError(cause, retryable=status >= 500 and status != 501, status=status, code=code)


def s3_error(response: Response, host: str) -> OutboundError:
    document = _parse(response.body)
    fields = {child.name: child.text for child in document.children} if document else {}
    if response.body.startswith(b"{"):  # The admin APIs report errors as JSON.
        with suppress(msgspec.DecodeError, UnicodeError, RecursionError):
            found = msgspec.json.decode(response.body)
            fields = {name.capitalize(): str(value) for name, value in found.items()}
    status, code = response.status, fields.get("Code", "")[:100]
    cause = f"{host} responded with {status} {code}".rstrip()
    if message := " ".join(fields.get("Message", "").split())[:300].rstrip("."):
        cause += f": {message}"
    if status == 403 and "cap exceeded" in message.lower():
        code = "QuotaExceeded"  # Backblaze B2 reports its spending caps as AccessDenied.
    region = _named_region(response, fields)
    if region and (status == 301 or code == "AuthorizationHeaderMalformed"):
        cause += f"; use the region {region[:50]} and its endpoint"
    elif 300 <= status < 400:
        cause += "; redirects are not followed, so use the final address"
    elif code in _HINTS:
        cause += f"; {_HINTS[code]}"
    retryable = (
        (status >= 500 and status != 501) or status in (408, 429) or code in _RETRYABLE_CODES
    )
    error = OutboundError(
        cause,
        retryable=retryable,
        status=status,
        code=code,
        region=region,
        host_id=fields.get("HostId") or response.headers.get("x-amz-id-2", ""),
    )
    error.server = response.headers.get("server", "")
    return error


def _named_region(response: Response, fields: dict[str, str]) -> str:
    """Return the region that an error asks for. Some stores name it only in the message, or as part of an address."""
    if region := response.headers.get("x-amz-bucket-region") or fields.get("Region"):
        return region
    if fields.get("Code") == "InvalidRegionName":  # Cloudflare R2 has no regions.
        return "auto"
    if expected := _EXPECTED_REGION.search(fields.get("Message", "")[:300]):
        return expected[1]
    address = response.headers.get("location") or fields.get("Endpoint", "")
    return region_of_host(address.partition("://")[2].partition("/")[0] or address[:300])
