"""Encoder of CORS preflight responses (s3 rule 6.5.4)."""

from __future__ import annotations

from objstore.s3.cors import Grant, grant_headers
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request

__all__ = ["preflight"]


def preflight(output: Grant, _request: S3Request) -> Reply:
    """Say what the page may do, without a body (s3 rule 6.5.4)."""
    return Reply(200, grant_headers(output))
