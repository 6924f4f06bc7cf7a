"""The streaming S3 client that import and bucket replication share.

Keys are bytes and are never normalized. Bodies are never decompressed, and redirects are never followed. Each method raises only
`OutboundError`, or the exception of the caller's body iterator. The client repeats a request that was rejected for its region
or for credentials that it could renew. All other retrying is up to the caller, which passes optional parts of a request through
`S3Client.fallbacks`.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections import defaultdict
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from inspect import signature
from socket import gaierror
from ssl import SSLContext
from typing import Any, Final, Self, TypeAlias
from urllib.parse import quote, urlsplit

import msgspec

from objstore.model.instant import Clock, Instant
from objstore.model.targets import Target
from objstore.outbound.credentials import CredentialCache, Credentials, ProviderChain
from objstore.outbound.errors import OutboundError, transport_error
from objstore.outbound.fallbacks import Fallbacks
from objstore.outbound.proxy import Proxy, proxy_for
from objstore.outbound.regions import Route, region_of_host
from objstore.outbound.rejections import CREDENTIAL_CODES
from objstore.outbound.s3_response import Download, Response, entry_error, s3_error
from objstore.outbound.tls import client_context
from objstore.runtime.lazy_imports import aiohttp, yarl
from objstore.s3.objects.merge_batch import BATCH_BYTES_MAX, SUBRESOURCE, MergeEntry, MergeOutcome
from objstore.s3.signature.canonical import canonical_query, encode_component
from objstore.s3.signature.client import ClientSigner
from objstore.s3.syntax import xml

__all__ = [
    "Body",
    "Query",
    "S3Client",
    "S3Endpoint",
    "Stream",
    "content_md5",
]

Query: TypeAlias = Mapping[str, str | bytes]
"""Parameters, not yet encoded. A subresource such as `tagging` has an empty value."""

_SLOWEST_BYTES_PER_S: Final = 64 * 1024
_UNSIGNED: Final = "UNSIGNED-PAYLOAD"
_CORRECTIONS_MAX: Final = 3
"""One request can need new credentials, the endpoint's region, and then the bucket's region."""


class S3Endpoint(msgspec.Struct, frozen=True):
    """The address and credentials of an S3 server. Requests are path-style, and unsigned if there is no access key."""

    url: str
    access_key: str = ""
    secret_key: str = ""
    region: str = "us-east-1"
    session_token: str = ""
    ca_pem: str = ""
    chain: ProviderChain | None = None
    """If set, it supplies the credentials instead of the fields above."""

    @classmethod
    def of_target(cls, target: Target) -> S3Endpoint:
        source = target.option("credentials")
        chain = ProviderChain(
            profile=target.option("profile"), instance_metadata=source == "aws-instance"
        )
        return cls(
            target.url,
            target.option("access_key"),
            target.option("secret_key"),
            target.option("region"),
            target.option("session_token"),
            target.option("ca"),
            None if source == "keys" else chain,
        )

    def __repr__(self) -> str:
        return f"S3Endpoint({self.url!r})"


class Stream(msgspec.Struct, frozen=True):
    """A request body of known size. If `chunks` raises or has another length, the request is aborted."""

    chunks: AsyncIterable[bytes]
    size: int


Body: TypeAlias = bytes | Stream


def content_md5(body: bytes) -> dict[str, str]:
    digest = hashlib.md5(body, usedforsecurity=False).digest()
    return {"content-md5": base64.b64encode(digest).decode()}


class _Request(msgspec.Struct, frozen=True):
    method: str
    bucket: str
    key: bytes = b""
    query: Query | None = None
    headers: Mapping[str, str] | None = None
    body: Body = b""
    encodings: str = "identity"

    @property
    def reads_object(self) -> bool:
        is_read = self.method in ("GET", "HEAD") and bool(self.key)
        return is_read and set(self.query or ()) <= {"versionId", "partNumber"}


class S3Client:
    """A connection pool for one endpoint. Use it with `async with`, or call `close`.

    `timeout_s` limits the time without progress, so that bodies of any size can be transferred.
    """

    def __init__(
        self, endpoint: S3Endpoint, clock: Clock, *, connections: int = 64, timeout_s: float = 60.0
    ) -> None:
        self.endpoint = endpoint
        self._scheme, self.host = _split_address(endpoint.url)
        self._clock = clock
        self._connections = connections
        self._timeout_s = timeout_s
        self._session: aiohttp.ClientSession | None = None
        self._signer: tuple[object, ClientSigner] | None = None
        self._keys = Credentials(endpoint.access_key, endpoint.secret_key, endpoint.session_token)
        self._chain = CredentialCache(endpoint.chain, clock, timeout_s) if endpoint.chain else None
        self._first_route = Route(self.host, region_of_host(self.host) or endpoint.region)
        self._routes: dict[str, Route] = {}
        self._proxy_for = cache(proxy_for)
        self.fallbacks: Mapping[str, Fallbacks] = defaultdict(partial(Fallbacks, clock))
        """By bucket."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    async def credentials(self) -> Credentials:
        return await self._chain.get() if self._chain else self._keys

    async def request(
        self,
        method: str,
        bucket: str = "",
        key: bytes = b"",
        *,
        query: Query | None = None,
        headers: Mapping[str, str] | None = None,
        body: Body = b"",
    ) -> Response:
        """Send a request and read its whole response. Any status other than 2xx raises `OutboundError`."""
        download = await self._open(_Request(method, bucket, key, query, headers, body))
        try:
            return Response(download.status, download.headers, await download.read())
        finally:
            download.release()

    @asynccontextmanager
    async def download(
        self,
        bucket: str,
        key: bytes,
        *,
        query: Query | None = None,
        headers: Mapping[str, str] | None = None,
        size: int | None = None,
    ) -> AsyncIterator[Download]:
        """Send a GET request and stream its response. `size`, the expected length, helps to detect a decompressed body."""
        download = await self._open(_Request("GET", bucket, key, query, headers), size)
        try:
            yield download
        finally:
            download.release()

    async def create_upload(
        self, bucket: str, key: bytes, headers: Mapping[str, str], query: Query | None = None
    ) -> tuple[str, Mapping[str, str]]:
        """Start a multipart upload. Return its ID and the response headers."""
        query = {"uploads": "", **(query or {})}
        response = await self.request("POST", bucket, key, query=query, headers=headers)
        upload_id = response.document("InitiateMultipartUploadResult").text_of("UploadId")
        if not upload_id:  # An abort without an ID could delete the object.
            raise OutboundError(f"{self.host} opened an upload without an ID", retryable=True)
        return upload_id, response.headers

    async def upload_part(
        self,
        bucket: str,
        key: bytes,
        upload_id: str,
        number: int,
        body: Body,
        headers: Mapping[str, str] | None = None,
    ) -> str:
        """Upload one part and return its ETag, with quotes."""
        query = {"partNumber": str(number), "uploadId": upload_id}
        response = await self.request("PUT", bucket, key, query=query, headers=headers, body=body)
        return response.headers.get("etag", "")

    async def complete_upload(
        self,
        bucket: str,
        key: bytes,
        upload_id: str,
        parts: Sequence[tuple[int, str, *tuple[str, ...]]],
        headers: Mapping[str, str] | None = None,
    ) -> Response:
        """Complete an upload from part numbers, ETags and any checksum elements. The response gets the object's `etag` header."""
        listed = "".join(
            f"<Part>{xml.tag('PartNumber', number)}{xml.tag('ETag', etag)}{''.join(more)}</Part>"
            for number, etag, *more in parts
        )
        body = xml.document("CompleteMultipartUpload", listed)
        response = await self.request(
            "POST", bucket, key, query={"uploadId": upload_id}, headers=headers, body=body
        )
        result = response.document("CompleteMultipartUploadResult")
        response.headers["etag"] = result.text_of("ETag") or ""
        return response

    async def abort_upload(self, bucket: str, key: bytes, upload_id: str) -> None:
        await self.request("DELETE", bucket, key, query={"uploadId": upload_id})

    async def merge_versions(
        self, bucket: str, entries: Sequence[MergeEntry]
    ) -> list[OutboundError | None]:
        """Send entries to another objstore, and return the error of each. Entries with much metadata take several requests."""
        body = msgspec.msgpack.encode(entries)
        if len(body) > BATCH_BYTES_MAX and (half := len(entries) // 2):
            first = await self.merge_versions(bucket, entries[:half])
            return first + await self.merge_versions(bucket, entries[half:])
        response = await self.request("POST", bucket, query={SUBRESOURCE: ""}, body=body)
        with suppress(msgspec.DecodeError, UnicodeError, RecursionError):
            outcomes = msgspec.msgpack.decode(response.body, type=list[MergeOutcome])
            if len(outcomes) == len(entries):
                return [entry_error(outcome, self.host) for outcome in outcomes]
        cause = f"{self.host} sent an invalid response to a batch"
        raise OutboundError(cause, retryable=True, status=response.status)

    async def _open(self, request: _Request, size: int | None = None) -> Download:
        """Return a successful response, which for an object has the bytes as stored.

        Google Cloud Storage and Cloudflare R2 decompress an object unless the client accepts its encoding. A reverse proxy may
        compress one if the client does. So the client accepts compression only after a response that seems transcoded.
        """
        download = await self._exchange(request)
        if not (request.reads_object and download.is_transcoded(size)):
            return download
        download.release()
        download = await self._exchange(msgspec.structs.replace(request, encodings="gzip, br"))
        if not ("content-encoding" in download.headers and download.is_transcoded(size)):
            return download
        download.release()
        return await self._exchange(request)

    async def _exchange(self, request: _Request) -> Download:
        corrections = 0
        while True:
            route = self._routes.get(request.bucket, self._first_route)
            keys = await self.credentials()
            try:
                return await self._attempt(request, route, keys)
            except OutboundError as error:
                if corrections == _CORRECTIONS_MAX or not (
                    await self._follow_region(request, route, error)
                    or await self._renew(keys, error)
                ):
                    raise
                if isinstance(request.body, Stream):  # Only the caller can produce the body again.
                    error.retryable = True
                    raise
            corrections += 1

    async def _follow_region(self, request: _Request, used: Route, error: OutboundError) -> bool:
        """Learn the bucket's region from an error. Return whether its route has changed."""
        if error.status not in (301, 307, 400):
            return False
        is_unexplained = error.code in (
            "",
            "IllegalLocationConstraintException",
            "PermanentRedirect",
            "TemporaryRedirect",
        )
        if error.region:
            self._routes[request.bucket] = used.in_region(error.region)
        elif is_unexplained and request != (head_bucket := _Request("HEAD", request.bucket)):
            with suppress(OutboundError):  # On AWS, HeadBucket always names the region.
                (await self._exchange(head_bucket)).release()
        return self._routes.get(request.bucket, used) != used

    async def _renew(self, used: Credentials, error: OutboundError) -> bool:
        """Return whether the error may be due to credentials that have been replaced."""
        is_bare = error.status in (400, 403) and not error.code  # A response to HEAD has no code.
        if self._chain is None or not (is_bare or error.code in CREDENTIAL_CODES):
            return False
        error.retryable |= error.code == "ExpiredToken"
        return await self._chain.replace(used)

    async def _attempt(self, request: _Request, route: Route, keys: Credentials) -> Download:
        download = Download(await self._send(request, route, keys), route.host)
        if 200 <= download.status < 300:
            return download
        try:
            body = await download.read(1024 * 1024)
        except OutboundError:
            body = b""
        finally:
            download.release()
        raise s3_error(Response(download.status, download.headers, body), route.host)

    async def _send(
        self, request: _Request, route: Route, keys: Credentials
    ) -> aiohttp.ClientResponse:
        if self._session is None:
            ca_pem = self.endpoint.ca_pem
            tls = client_context(ca_pem=ca_pem) if ca_pem or self._scheme == "https" else None
            self._session = _new_session(tls, self._connections, self._timeout_s)
        body = request.body
        path, query = _target(request.bucket, request.key, request.query)
        url = yarl.URL.build(
            scheme=self._scheme, authority=route.host, path=path, query_string=query, encoded=True
        )
        in_memory = len(body) if isinstance(body, bytes) else 0
        deadline = asyncio.timeout(self._timeout_s + in_memory / _SLOWEST_BYTES_PER_S)
        upload = _Upload(body, deadline, self._timeout_s) if isinstance(body, Stream) else None
        data: Any = upload.chunks() if upload else body or None
        try:
            signed = self._signed(request, (path, query), route, keys)
            proxy = self._proxy_for(f"{self._scheme}://{route.host}")
            send = partial(
                self._session.request, request.method, url, data=data, allow_redirects=False
            )
            async with deadline:
                return await (_through(proxy, send, url, signed) if proxy else send(headers=signed))
        except (aiohttp.ClientError, OSError) as error:
            if upload and upload.failure:
                raise upload.failure from None
            raise transport_error(error, route.host) from error
        except ValueError as error:
            names = (
                name for name, value in (request.headers or {}).items() if not value.isprintable()
            )
            cause = f"the value of {next(names, 'a header')} contains a control character or is not valid UTF-8"
            raise OutboundError(cause, retryable=False) from error
        finally:
            if upload:
                upload.deadline = None

    def _signed(
        self, request: _Request, target: tuple[str, str], route: Route, keys: Credentials
    ) -> dict[str, str]:
        body = request.body
        headers = {name.lower(): value for name, value in (request.headers or {}).items()}
        headers["host"] = route.host
        if keys.access_key:
            signer = self._current_signer(route.region, keys)
            is_hashed = isinstance(body, bytes) and "content-md5" not in headers
            payload = hashlib.sha256(body).hexdigest() if is_hashed else _UNSIGNED  # type: ignore[arg-type] # is_hashed implies bytes
            payload = headers.setdefault("x-amz-content-sha256", payload)
            headers["x-amz-date"] = signer.timestamp
            if keys.session_token:
                headers["x-amz-security-token"] = keys.session_token
            headers["authorization"] = signer.authorization(
                request.method, *target, headers, payload
            )
        headers.setdefault("accept-encoding", request.encodings)
        if isinstance(body, Stream):
            headers["content-length"] = str(body.size)
        return headers

    def _current_signer(self, region: str, keys: Credentials) -> ClientSigner:
        second = self._clock.now() // 1000
        if self._signer is None or self._signer[0] != (second, region, keys):
            now = Instant(second * 1000)
            signer = ClientSigner(
                keys.access_key, keys.secret_key, region=region, service="s3", now=now
            )
            self._signer = ((second, region, keys), signer)
        return self._signer[1]


class _Upload:
    """Feeds a streamed body to aiohttp, and extends the request's deadline while the server accepts bytes."""

    def __init__(self, body: Stream, deadline: asyncio.Timeout, timeout_s: float) -> None:
        self.deadline: asyncio.Timeout | None = deadline
        self.failure: Exception | None = None
        self._body = body
        self._timeout_s = timeout_s

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the body, but hold back its last chunk until the iterator has ended without an error."""
        size, held = 0, b""
        try:
            self._extend(None)
            async for chunk in self._body.chunks:
                size += len(chunk)
                if size > self._body.size:
                    break
                if held and chunk:
                    self._extend(self._timeout_s + len(held) / _SLOWEST_BYTES_PER_S)
                    yield held
                    self._extend(None)
                held = chunk or held
        except Exception as error:
            self.failure = error
            raise
        if size != self._body.size:
            cause = f"the body does not have the announced size of {self._body.size} bytes"
            self.failure = OutboundError(cause, retryable=True)
            raise self.failure
        self._extend(self._timeout_s + len(held) / _SLOWEST_BYTES_PER_S)
        yield held

    def _extend(self, seconds: float | None) -> None:
        if self.deadline is not None and not self.deadline.expired():
            now = asyncio.get_running_loop().time()
            self.deadline.reschedule(None if seconds is None else now + seconds)


async def _through(
    proxy: Proxy,
    send: Callable[..., Awaitable[aiohttp.ClientResponse]],
    url: yarl.URL,
    headers: dict[str, str],
) -> aiohttp.ClientResponse:
    """Send a request through a proxy. Its credentials stay out of a tunnel, where the destination would see them."""
    address = f"http://{proxy.host}:{proxy.port}"
    try:
        if url.scheme == "https":
            return await send(headers=headers, proxy=address, proxy_headers=proxy.headers)
        response = await send(headers=headers | proxy.headers, proxy=address)
    except aiohttp.ClientHttpProxyError as error:
        raise proxy.rejection(error.status, url.authority) from None
    except aiohttp.ClientConnectorError as error:
        is_unresolved = isinstance(error.__cause__, gaierror)  # Only the proxy's name is looked up.
        if is_unresolved or isinstance(error, aiohttp.ClientProxyConnectionError):
            raise proxy.failure(error) from None
        raise
    if response.status == 407:
        response.close()
        raise proxy.rejection(response.status, url.authority)
    return response


def _new_session(
    tls: SSLContext | None, connections: int, timeout_s: float
) -> aiohttp.ClientSession:
    """Return a session without cookies or decompression. Pass `allow_redirects=False` with each request.

    `timeout_s` limits connecting and each wait for response bytes.
    """
    # Each entry of an object's metadata is a header. Older releases of aiohttp have fixed limits.
    limits: dict[str, Any] = {"max_field_size": 64 * 1024, "max_headers": 4096}
    known = signature(aiohttp.ClientSession).parameters
    session = aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=connections, ssl=tls or True),
        timeout=aiohttp.ClientTimeout(sock_connect=timeout_s, sock_read=timeout_s),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
        read_bufsize=512 * 1024,
        **{name: limit for name, limit in limits.items() if name in known},
    )
    # aiohttp would repeat a PUT on a new connection, with what is left of a streamed body.
    session._retry_connection = False  # noqa: SLF001 - there is no public switch
    return session


def _split_address(url: str) -> tuple[str, str]:
    with suppress(ValueError):
        parts = urlsplit(url)
        is_plain = parts.path in ("", "/") and not parts.query and "@" not in parts.netloc
        if parts.scheme in ("http", "https") and parts.hostname and is_plain and url.isascii():
            default_port = 443 if parts.scheme == "https" else 80
            is_default = parts.port == default_port
            return parts.scheme, parts.netloc.rpartition(":")[0] if is_default else parts.netloc
    cause = "an S3 endpoint must look like https://host or http://host:9000, without a path or credentials"
    raise OutboundError(cause, retryable=False)


def _target(bucket: str, key: bytes, query: Query | None) -> tuple[str, str]:
    """Return the path and the query in their canonical encoding."""
    path = f"/{quote(bucket, safe='')}/{quote(key)}" if key else f"/{quote(bucket, safe='')}"
    pairs = [
        (name.encode(), encode_component(value if isinstance(value, bytes) else value.encode()))
        for name, value in (query or {}).items()
    ]
    return path, canonical_query(pairs).decode("ascii")
