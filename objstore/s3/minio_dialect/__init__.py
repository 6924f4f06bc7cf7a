"""The table of places where clients that were written for MinIO cannot work with AWS's behavior, and what they get instead.

A difference applies with the setting `minio_dialect`, which `server` turns on. The manual's list is generated from this table.
A row never ignores something that a caller relies on for security or integrity, and never allows what MinIO denies.
"""

from __future__ import annotations

from functools import partial, reduce
from typing import Final

from msgspec.structs import replace

from objstore.model.objects import BucketRecord
from objstore.s3.minio_dialect.difference import Difference, user_agent
from objstore.s3.minio_dialect.documents import IN_DOCUMENTS
from objstore.s3.minio_dialect.requests import IN_REQUESTS
from objstore.s3.minio_dialect.responses import IN_RESPONSES
from objstore.s3.minio_dialect.sdks import FOR_SDKS
from objstore.s3.minio_dialect.uploads import IN_UPLOADS
from objstore.s3.operation import Operation
from objstore.s3.request import Query, S3Request

__all__ = ["DIFFERENCES", "Dialect", "Difference"]

DIFFERENCES: Final = (*IN_REQUESTS, *IN_UPLOADS, *IN_RESPONSES, *FOR_SDKS, *IN_DOCUMENTS)
"""The decoder of a later row wraps those of earlier ones."""


class Dialect:
    """Applies the differences to requests, at three steps of the pipeline."""

    def __init__(self, *, is_enabled: bool) -> None:
        self.is_enabled = is_enabled
        rows = [one for one in DIFFERENCES if is_enabled or one.client_without_setting]
        self._general = [one for one in rows if one.names and not one.operations]
        self._names = frozenset(name for one in rows for name in one.names)
        self._rows: dict[tuple[object, ...], Operation] = {}
        self._by_operation: dict[str, list[Difference]] = {}
        for difference in rows:
            for name in difference.operations:
                self._by_operation.setdefault(name, []).append(difference)

    def before_routing(self, request: S3Request) -> S3Request:
        if self._names.isdisjoint(request.headers) and self._names.isdisjoint(request.query.first):
            return request
        present = self._names.intersection((*request.headers, *request.query.first))
        for one in self._general:
            if not present.isdisjoint(one.names):
                request = _rewritten(request, one)
        return request

    def apply(self, request: S3Request, row: Operation) -> tuple[S3Request, Operation]:
        """Return the request and the row that the later steps use, including authorization."""
        differences, applied = self._by_operation.get(row.name, []), []
        for number, one in enumerate(differences):
            client = one.client if self.is_enabled else one.client_without_setting
            if (not client or client in user_agent(request)) and (
                not one.when or one.when(request)
            ):
                request = _rewritten(request, one)
                applied.append(number)
        if not applied:
            return request, row
        if (key := (row.name, *applied)) not in self._rows:
            self._rows[key] = reduce(_rewritten_row, [differences[n] for n in applied], row)
        return request, self._rows[key]

    def in_bucket(
        self, request: S3Request, row: Operation, bucket: BucketRecord | None
    ) -> S3Request:
        if not self._names.isdisjoint(request.headers):
            for one in self._by_operation.get(row.name, ()):
                if one.in_bucket is not None:
                    request = replace(request, headers=one.in_bucket(request, bucket))
        return request


def _rewritten_row(row: Operation, one: Difference) -> Operation:
    if one.decode is not None and row.decode is not None:
        row = replace(row, decode=partial(one.decode, row.decode))
    if one.encode is not None and row.encode is not None:
        row = replace(row, encode=partial(one.encode, row.encode))
    return row if one.row is None else one.row(row)


def _rewritten(request: S3Request, one: Difference) -> S3Request:
    if one.headers is not None and (headers := one.headers(request.headers)) is not request.headers:
        request = replace(request, headers=headers)
    if one.query is not None and (first := one.query(request.query.first)) != request.query.first:
        pairs = tuple(pair for pair in request.query.pairs if pair[0] in first)
        request = replace(request, query=Query(pairs, first))
    return request if one.request is None else one.request(request)
