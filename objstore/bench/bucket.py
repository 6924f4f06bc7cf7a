"""The benchmark's bucket: creates one or uses the given one, and deletes what the benchmark wrote.

Nothing outside that bucket and prefix is touched. `ask` sends single requests whose speed does not matter.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import ssl
from typing import Final
from xml.sax.saxutils import escape, unescape

import msgspec

from objstore.bench.connection import open_connection
from objstore.bench.request import Answer, Request
from objstore.bench.signer import Signer
from objstore.bench.target import Target
from objstore.model.instant import Clock
from objstore.model.startup import StartupError
from objstore.s3.signature.canonical import canonical_query, encode_component, hash_of_text

__all__ = ["Place", "Store"]

_ANSWER_DEADLINE_S: Final = 60.0
"""The time limit for one request of the setup or the cleanup."""
_KEYS_PER_DELETE: Final = 1_000
"""S3's limit for one DeleteObjects request."""
_HINTS: Final = {
    "InvalidAccessKeyId": "check --access-key; the server does not know this key",
    "SignatureDoesNotMatch": "check --secret-key and --region; a proxy must forward the Host header unchanged",
    "AuthorizationHeaderMalformed": "check --region; the server expects a different region",
    "AccessDenied": "use a key that may create buckets, or a --bucket that this key may write to",
    "RequestTimeTooSkewed": "synchronize this machine's clock; it differs too much from the server's",
    "BucketAlreadyExists": "another account owns this bucket; choose a different --bucket",
    "NoSuchBucket": "pass an existing bucket, or omit --bucket to create a temporary one",
}


class Place(msgspec.Struct, frozen=True):
    """The bucket and prefix of a run's objects."""

    bucket: str
    prefix: str
    is_made: bool
    """Whether this run created the bucket, and so deletes it."""

    def path(self, group: str) -> bytes:
        """Return the path of a group's keys, without the object number."""
        return f"/{self.bucket}/{self.prefix}{group}/".encode()


class Store:
    """A client for setup and cleanup, which sends one request at a time."""

    def __init__(self, target: Target, clock: Clock) -> None:
        self._target = target
        self._signer = Signer(target.credentials, target.host_header, clock)

    async def ask(self, request: Request) -> Answer:
        """Send one request on a new connection. Raises `StartupError` if there is no response."""
        loop = asyncio.get_running_loop()
        response: asyncio.Future[Answer] = loop.create_future()

        def on_lost(reason: str) -> None:
            if not response.done():
                response.set_exception(ConnectionError(reason))

        try:
            connection = await open_connection(
                self._target, self._signer, on_answer=response.set_result, on_lost=on_lost
            )
            try:
                connection.send(request)
                async with asyncio.timeout(_ANSWER_DEADLINE_S):
                    return await response
            finally:
                response.cancel()
                connection.close()
        except OSError as error:
            raise self._unreachable(error) from error

    async def make_place(self, bucket: str | None, run_id: str) -> Place:
        """Create the bucket unless it exists. Raises `StartupError`."""
        name = bucket or f"objstore-bench-{run_id}"
        prefix = f"objstore-bench/{run_id}/"
        path = f"/{name}".encode()
        if bucket is not None:
            found = await self.ask(Request(b"GET", path, b"list-type=2&max-keys=1"))
            if found.status == 200:
                return Place(name, prefix, is_made=False)
            if found.status != 404:
                raise refused(found, f"use bucket {name}")
        region = self._target.credentials.region
        body = b""
        if region != "us-east-1":
            body = (
                b"<CreateBucketConfiguration><LocationConstraint>%b</LocationConstraint></CreateBucketConfiguration>"
                % escape(region).encode()
            )
        made = await self.ask(Request(b"PUT", path, body=body, payload_hash=hash_of_text(body)))
        if made.status != 200:
            raise refused(made, f"create bucket {name}")
        return Place(name, prefix, is_made=True)

    async def remove_place(self, place: Place) -> None:
        """Delete every object and upload of the run, and the bucket if the run made it. Raises `StartupError`."""
        bucket = f"/{place.bucket}".encode()
        await self._abort_uploads(bucket, place.prefix)
        await self.clear(place)
        if place.is_made:
            removed = await self.ask(Request(b"DELETE", bucket))
            if removed.status != 204:
                raise refused(removed, f"delete bucket {place.bucket}")

    async def clear(self, place: Place, group: str = "") -> None:
        """Delete the objects of a group, or all. Raises `StartupError`."""
        bucket = f"/{place.bucket}".encode()
        while keys := await self._keys(bucket, place.prefix + group):
            await self._delete(bucket, keys)

    async def _keys(self, bucket: bytes, prefix: str) -> list[str]:
        """Return the first page of the keys with this prefix. `bucket` is its path. Raises `StartupError`."""
        query = canonical_query(
            [(b"list-type", b"2"), (b"prefix", encode_component(prefix.encode()))]
        )
        page = await self.ask(Request(b"GET", bucket, query))
        if page.status != 200:
            raise refused(page, "list the benchmark's objects")
        return elements(page.body, "Key")

    async def _delete(self, bucket: bytes, keys: list[str]) -> None:
        """Delete up to 1,000 of the keys with one DeleteObjects request. Raises `StartupError`."""
        objects = "".join(
            f"<Object><Key>{escape(key)}</Key></Object>" for key in keys[:_KEYS_PER_DELETE]
        )
        body = f"<Delete><Quiet>true</Quiet>{objects}</Delete>".encode()
        md5 = hashlib.md5(body, usedforsecurity=False).digest()
        line = b"content-md5: %b\r\n" % base64.b64encode(md5)
        answer = await self.ask(
            Request(b"POST", bucket, b"delete=", body, hash_of_text(body), headers=line)
        )
        if answer.status != 200 or b"<Error>" in answer.body:
            raise refused(answer, "delete the benchmark's objects")

    async def _abort_uploads(self, bucket: bytes, prefix: str) -> None:
        """Abort the first page of the unfinished multipart uploads with this prefix. Error responses are ignored."""
        query = canonical_query([(b"prefix", encode_component(prefix.encode())), (b"uploads", b"")])
        page = await self.ask(Request(b"GET", bucket, query))
        if page.status != 200:
            return  # A store that cannot list multipart uploads has none to abort.
        keys = elements(page.body, "Key")
        uploads = elements(page.body, "UploadId")
        for key, upload in zip(keys, uploads, strict=False):
            path = b"%b/%b" % (bucket, key.encode())
            await self.ask(
                Request(b"DELETE", path, b"uploadId=" + encode_component(upload.encode()))
            )

    def _unreachable(self, error: OSError) -> StartupError:
        """Convert a connection or TLS error to a `StartupError` with a next step."""
        if isinstance(error, ssl.SSLCertVerificationError):
            return StartupError(
                f"the TLS certificate of {self._target.url} is not trusted: {error.verify_message}",
                next_step="pass its CA certificate with --ca-file FILE",
            )
        if isinstance(error, ssl.SSLError):
            return StartupError(
                f"the TLS handshake with {self._target.url} failed: {error.reason or error}",
                next_step="if the endpoint does not use TLS, use http://",
            )
        return StartupError(
            f"{self._target.url} does not respond: {str(error) or type(error).__name__}",
            next_step="start the server or correct --url; omit --url to benchmark a temporary server",
        )


def refused(answer: Answer, doing: str) -> StartupError:
    """Convert an error response to a `StartupError`, with a next step if one is known."""
    code = answer.element(b"Code") or f"status {answer.status}"
    message = answer.element(b"Message")
    hint = _HINTS.get(code, "")
    if answer.status in {400, 0} and not answer.body:
        hint = "check that the endpoint is an S3 server, and whether it requires https://"
    details = f"{code} ({message})" if message else code
    return StartupError(f"cannot {doing}: {details}", next_step=hint)


def elements(body: bytes, name: str) -> list[str]:
    """Return the text of each XML element with this name, without parsing the document."""
    text = body.decode("utf-8", "replace")
    return [
        unescape(piece.partition("<")[0], {"&quot;": '"', "&apos;": "'"})
        for piece in text.split(f"<{name}>")[1:]
    ]
