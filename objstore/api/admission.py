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
"""A body up to this size needs no reservation, because it counts as a part of its connection's memory."""
_UPLOAD_BYTES: Final = 192 * KIB
"""The memory that a large upload holds besides its blocks, which it reserves one by one."""
_UNSIZED_UPLOAD_BYTES: Final = 1 * MIB
"""The memory of an upload of unknown size, whose first bytes are buffered to choose a redundancy scheme."""
_BUFFERED_COPIES: Final = 2
"""A body that is read whole needs this many times its size: for the received bytes, and for what is made of them."""
_PREPAID_BYTES_MAX: Final = 1 * MIB
"""A large request pays for up to this much of its body with its first turn.

Otherwise many uploads would begin before the first ones have any work to show.
"""
_LENGTH_DIGITS_MAX: Final = 20
"""The digits of a length header that are read. They hold any 64-bit number, and `int` rejects very long texts."""
_LARGE_UPLOAD_OPERATIONS: Final = ("CreateMultipartUpload", "CompleteMultipartUpload")
"""These operations use the large lane whatever their own size is, because they belong to large uploads."""

# Every request is compared with these, and a global is faster to read than a member of an enum.
_NO_BODY: Final = BodyKind.NONE
_STREAM: Final = BodyKind.STREAM


class Admission:
    """Opens and closes the scheduler's ticket of each S3 request.

    `begin` and `admit` return None if the request need not wait, which costs less than a coroutine. Otherwise they return an
    awaitable. It can raise `SlowDown`, and its result is True if the wait was so long that the request must be authorized again.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def begin(self, exchange: Exchange, tenant: str, bucket: str) -> Awaitable[bool] | None:
        """Open the ticket of an authenticated request in its tenant's small or large lane, and take its first turn.

        Return None if the request can go on at once, and otherwise the wait for its turn.
        """
        if exchange.ticket is not None:
            return None  # An internal request, as for a website's page, shares the ticket of the client's request.
        request = exchange.request
        operation = exchange.operation
        is_large = False
        cost_s = REQUEST_S
        if request is not None and operation is not None:
            if operation.body is not _NO_BODY:
                length = _body_length(request) or 0
                # A document must be parsed, so it counts as large at a smaller size than object data.
                small_max = SMALL_BYTES_MAX if operation.body is _STREAM else UNCOUNTED_BYTES_MAX
                if length > small_max:
                    is_large = True
                    cost_s += min(length, _PREPAID_BYTES_MAX) * RECEIVED_BYTE_S
            if request.method == "POST" and operation.name in _LARGE_UPLOAD_OPERATIONS:
                is_large = True

        client = exchange.scope.get(CLIENT)
        ticket = Ticket(self._scheduler, tenant, client, is_large=is_large)
        exchange.ticket = ticket
        exchange.ticket_token = CURRENT.set(ticket)
        if ticket.try_begin(cost_s):
            return None
        return self._wait_for_first_turn(ticket, cost_s, tenant, bucket)

    def admit(self, exchange: Exchange, tenant: str, bucket: str) -> Awaitable[bool] | None:
        """Give an authorized request its meter. Return the wait for its rate limits and for the memory of its body.

        Return None if no limit applies and the body needs no reservation, or if the request has been admitted before.
        """
        ticket = exchange.ticket
        if ticket is None or ticket.meter is not None:
            return None
        meter = self._scheduler.meters.of(tenant, bucket)
        ticket.meter = meter
        memory_bytes = _body_memory(exchange.request, exchange.operation)
        if memory_bytes or meter.is_limited:
            return ticket.admit(requests=1, memory_bytes=memory_bytes)
        return None

    def end(self, exchange: Exchange, ticket: Ticket) -> None:
        """Record the usage of a finished request, close its ticket, and remove the ticket from `CURRENT`."""
        if exchange.error_code == "SlowDown":
            ticket.report(requests=1, rejected=1)
        else:
            ticket.report(requests=1)
        ticket.close(is_download=isinstance(exchange.output, ObjectStream))
        CURRENT.reset(exchange.ticket_token)

    async def _wait_for_first_turn(
        self, ticket: Ticket, cost_s: float, tenant: str, bucket: str
    ) -> bool:
        """Wait for a request's first turn. Return True if that took so long that the request must be authorized again."""
        try:
            return await ticket.begin(cost_s)
        except SlowDown:
            # The request will not reach `admit`. It needs a meter so that its rejection shows in the usage.
            ticket.meter = self._scheduler.meters.of(tenant, bucket)
            raise


def _body_memory(request: S3Request | None, operation: Operation | None) -> int:
    """Return how many bytes to reserve for the body of a request until it ends. A missing or very small body needs none."""
    if request is None or operation is None or operation.body is _NO_BODY:
        return 0
    length = _body_length(request)
    if length is not None and length <= UNCOUNTED_BYTES_MAX:
        return 0
    if operation.body is not _STREAM:
        # A document is read whole, up to the most that the operation accepts.
        if length is None:
            return _BUFFERED_COPIES * operation.body_bytes_max
        return _BUFFERED_COPIES * min(length, operation.body_bytes_max)
    # The length of a browser form is not that of the file in it.
    if length is None or operation.is_signed_in_form:
        return _UNSIZED_UPLOAD_BYTES
    if length <= SMALL_BYTES_MAX:
        return _BUFFERED_COPIES * length
    return _UPLOAD_BYTES


def _body_length(request: S3Request) -> int | None:
    """Return the length that the headers declare for the body. Return None for a chunked body without one, and 0 for no body."""
    headers = request.headers
    length = headers.get("content-length") or headers.get("x-amz-decoded-content-length", "")
    if length.isascii() and length.isdigit():
        return int(length[-_LENGTH_DIGITS_MAX:])
    if "transfer-encoding" in headers:
        return None
    return 0
