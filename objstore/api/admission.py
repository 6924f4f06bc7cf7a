"""The scheduling steps of the S3 pipeline: a request waits for its first turn, and later for its rate limits and memory."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

from objstore.api.exchange import Exchange
from objstore.model.errors import SlowDown
from objstore.model.limits import KIB, MIB
from objstore.s3.operation import BodyKind, Operation
from objstore.s3.request import S3Request
from objstore.scheduling.costs import RECEIVED_BYTE_S, REQUEST_S, SMALL_BYTES_MAX
from objstore.scheduling.ticket import CLIENT, CURRENT, Scheduler, Ticket
from objstore.service.objects.operations import ObjectStream

__all__ = ["UNCOUNTED_BYTES_MAX", "Admission"]

UNCOUNTED_BYTES_MAX: Final = 16 * KIB
"""A body up to this size counts as a part of its connection."""
_UPLOAD_BYTES: Final = 192 * KIB
"""What an upload holds beside its blocks."""
_UNSIZED_UPLOAD_BYTES: Final = 1 * MIB
"""Its first bytes are buffered to choose a scheme."""
_FIRST_BYTES: Final = 1 * MIB
_OF_LARGE_UPLOADS: Final = ("CreateMultipartUpload", "CompleteMultipartUpload")
_NO_BODY: Final = BodyKind.NONE
_STREAM: Final = BodyKind.STREAM


class Admission:
    """Opens and closes the tickets of requests.

    A step that need not wait returns None, which costs less than a coroutine. Otherwise it returns the wait, whose result is
    whether it took so long that the request must be authorized again. A wait raises `SlowDown`.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def begin(self, exchange: Exchange, tenant: str, bucket: str) -> Awaitable[bool] | None:
        """Take the first turn of an authenticated request."""
        if exchange.ticket is not None:
            return None
        request, operation = exchange.request, exchange.operation
        is_large, cost_s = False, REQUEST_S
        if request is not None and operation is not None and operation.body is not _NO_BODY:
            small_max = SMALL_BYTES_MAX if operation.body is _STREAM else UNCOUNTED_BYTES_MAX
            if is_large := (length := _length(request) or 0) > small_max:
                # Otherwise many uploads would begin before the first ones have work to show.
                cost_s += min(length, _FIRST_BYTES) * RECEIVED_BYTE_S
        if request is not None and request.method == "POST" and operation is not None:
            is_large = is_large or operation.name in _OF_LARGE_UPLOADS
        client = exchange.scope.get(CLIENT)
        exchange.ticket = ticket = Ticket(self._scheduler, tenant, client, is_large=is_large)
        exchange.ticket_token = CURRENT.set(ticket)
        return None if ticket.try_begin(cost_s) else self._wait(ticket, cost_s, tenant, bucket)

    def admit(self, exchange: Exchange, tenant: str, bucket: str) -> Awaitable[bool] | None:
        """Count an authorized request toward its rate limits, and reserve memory for its body."""
        ticket = exchange.ticket
        if ticket is None or ticket.meter is not None:
            return None
        ticket.meter = meter = self._scheduler.meters.of(tenant, bucket)
        size = _body_memory(exchange.request, exchange.operation)
        return ticket.admit(1, size) if size or meter.is_limited else None

    def end(self, exchange: Exchange, ticket: Ticket) -> None:
        ticket.report(1, exchange.error_code == "SlowDown")
        ticket.close(is_download=isinstance(exchange.output, ObjectStream))
        CURRENT.reset(exchange.ticket_token)

    async def _wait(self, ticket: Ticket, cost_s: float, tenant: str, bucket: str) -> bool:
        try:
            return await ticket.begin(cost_s)
        except SlowDown:
            ticket.meter = self._scheduler.meters.of(tenant, bucket)  # only to count it
            raise


def _body_memory(request: S3Request | None, operation: Operation | None) -> int:
    if request is None or operation is None or operation.body is _NO_BODY:
        return 0
    length = _length(request)
    if length is not None and length <= UNCOUNTED_BYTES_MAX:
        return 0
    if operation.body is _STREAM:
        if length is None or operation.is_signed_in_form:
            return _UNSIZED_UPLOAD_BYTES
        return 2 * length if length <= SMALL_BYTES_MAX else _UPLOAD_BYTES
    return 2 * min(length or operation.body_bytes_max, operation.body_bytes_max)


def _length(request: S3Request) -> int | None:
    """Return the length of the body, or None if only its end will tell."""
    headers = request.headers
    length = headers.get("content-length") or headers.get("x-amz-decoded-content-length", "")
    if length.isascii() and length.isdigit():
        return int(length[-20:])
    return None if "transfer-encoding" in headers else 0
