"""The input step of the S3 pipeline: reads or opens the body of an authorized request, and decodes the input of its handler."""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from typing import Any, Final

from objstore.api.admission import UNCOUNTED_BYTES_MAX
from objstore.api.body import RequestBody
from objstore.api.customer_keys import check_customer_key_transport
from objstore.api.exchange import Exchange
from objstore.model.errors import (
    MaxMessageLengthExceeded,
    MissingRequestBody,
    UnexpectedContent,
)
from objstore.model.limits import PART_BYTES_MAX
from objstore.s3.bodies.aws_chunked import AwsChunkedDecoder
from objstore.s3.objects.checksums import expected_checksums, require_digest
from objstore.s3.operation import BodyKind, Operation
from objstore.s3.request import S3Request
from objstore.s3.signature import (
    Anonymous,
    Authenticated,
    PayloadMode,
)
from objstore.s3.syntax import xml
from objstore.scheduling.costs import PARSED_BYTE_S
from objstore.scheduling.ticket import CURRENT

__all__ = ["InputReader"]

_TAKES_NO_DOCUMENT = frozenset(
    {
        "CompleteMultipartUpload",
        "CreateBucket",
        "CreateBucketSnapshot",
        "PutBucketAcl",
        "PutObjectAcl",
    }
)
"""Operations whose document is optional, or whose handler has another check to make first."""
_DECODED_TIMES = 4
"""The memory of a decoded document, as a multiple of its text."""
_DOCUMENT_ON_LOOP_BYTES_MAX = 64 * 1024
"""A longer document is parsed in a thread, because the longest would block the event loop for 250 ms."""

# On Python 3.11, looking up a member of an enum costs as much as a function call.
_NO_BODY: Final = BodyKind.NONE
_STREAM: Final = BodyKind.STREAM
_SIGNED_HEX: Final = PayloadMode.SIGNED_HEX


class InputReader:
    """Handles the three kinds of body in the operations table: none, a document and a stream."""

    def __init__(self, hash_pool: Executor, *, allows_sse_c_over_http: bool) -> None:
        self._hash_pool = hash_pool
        self._allows_sse_c_over_http = allows_sse_c_over_http

    async def read(
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        proof: Authenticated | Anonymous,
    ) -> Any:
        """Open or read the body, as the operation requires, and return the typed input of the handler."""
        if not self._allows_sse_c_over_http:
            check_customer_key_transport(request, exchange.scope.get("client"))
        if operation.body is _NO_BODY:
            if request.method in {"PUT", "POST"}:
                await self._expect_no_body(exchange, request)
            return operation.decode(request, None)  # type: ignore[misc]  # checked by the caller
        if operation.body is _STREAM:
            if exchange.body is None:  # A form is open already.
                exchange.body = self._open_body(exchange, request, proof, is_length_required=True)
            return operation.decode(request, None)  # type: ignore[misc]  # likewise
        content = await self._document(exchange, request, operation, proof)
        if len(content) > UNCOUNTED_BYTES_MAX:
            ticket = CURRENT.get()
            await ticket.turn(len(content) * PARSED_BYTE_S)
            ticket.count_held(_DECODED_TIMES * len(content))
        if len(content) <= _DOCUMENT_ON_LOOP_BYTES_MAX:
            return _decoded(operation, request, content)
        return await asyncio.get_running_loop().run_in_executor(
            self._hash_pool, _decoded, operation, request, content
        )

    async def _document(
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        proof: Authenticated | Anonymous,
    ) -> bytes:
        if operation.needs_checksum and operation.name == "DeleteObjects":
            require_digest(request.headers)
        limit = operation.body_bytes_max
        body = self._open_body(exchange, request, proof, is_length_required=False)
        exchange.body = body
        if body.size is not None and body.size > limit:
            raise MaxMessageLengthExceeded(max_message_length_bytes=limit)
        content = bytes(await body.read(limit + 1))
        if len(content) > limit:
            raise MaxMessageLengthExceeded(max_message_length_bytes=limit)
        await body.finish()
        if not content and operation.name not in _TAKES_NO_DOCUMENT:
            raise MissingRequestBody
        return content

    def _open_body(
        self,
        exchange: Exchange,
        request: S3Request,
        proof: Authenticated | Anonymous,
        *,
        is_length_required: bool,
    ) -> RequestBody:
        payload = proof.payload
        expectations = expected_checksums(
            request, size_bytes_max=PART_BYTES_MAX, is_length_required=is_length_required
        )
        decoder = None
        if payload.mode.is_chunked:
            decoder = AwsChunkedDecoder.for_request(
                proof, trailer_algorithm=expectations.trailer_algorithm
            )
        return RequestBody(
            exchange.receive,
            expectations,
            pool=self._hash_pool,
            payload_sha256=(payload.sha256 if payload.mode is _SIGNED_HEX else None),
            decoder=decoder,
            size_bytes_max=PART_BYTES_MAX,
        )

    async def _expect_no_body(self, exchange: Exchange, request: S3Request) -> None:
        """Refuse a body where a write takes none (s3 rule 1.6.7); GET, HEAD and DELETE ignore theirs."""
        length = request.headers.get("content-length", "0")
        if length.strip("0"):
            raise UnexpectedContent("This request does not support content")
        if "transfer-encoding" in request.headers:
            message = await exchange.receive()
            if message.get("body"):
                raise UnexpectedContent("This request does not support content")


def _decoded(operation: Operation, request: S3Request, content: bytes) -> Any:
    """Parse the document, if there is one, and decode the request."""
    document: Any = content or None
    if document is not None and operation.body is BodyKind.XML:
        document = xml.decode(content, bytes_max=operation.body_bytes_max)
    return operation.decode(request, document)  # type: ignore[misc]  # checked by the caller
