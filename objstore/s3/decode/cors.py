"""Decoder of CORS preflight requests (s3 rule 6.5.2)."""

from __future__ import annotations

from objstore.model.errors import InsufficientPreflight
from objstore.s3.cors import Question, asked_names
from objstore.s3.decode.address import bucket_of
from objstore.s3.inputs import PreflightInput
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["preflight"]


def preflight(request: S3Request, _document: Element | None) -> PreflightInput:
    """Raises `InsufficientPreflight` without an origin or a method, whether the bucket exists or not."""
    headers = request.headers
    origin, method = headers.get("origin"), headers.get("access-control-request-method")
    if not origin:
        raise InsufficientPreflight
    if not method:
        raise InsufficientPreflight("Invalid Access-Control-Request-Method: null")
    question = Question(origin, method, asked_names(headers))
    return PreflightInput(bucket_of(request), question, is_object=request.key is not None)
