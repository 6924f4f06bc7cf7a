"""Decoder of PutBucketQuota, an objstore extension to S3."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import MalformedXml
from objstore.model.objects import Quota
from objstore.s3.decode.address import bucket_of, document_of
from objstore.s3.inputs import PutBucketQuotaInput
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["put_quota"]

_NUMBER: Final = re.compile(r"[0-9]{1,18}", re.ASCII)


def put_quota(request: S3Request, document: Element | None) -> PutBucketQuotaInput:
    """Read the limits; one that is missing does not hold."""
    root = document_of(document, "QuotaConfiguration")
    root.only(("Bytes", "Objects"))
    limits = [_limit(root.text_of(name)) for name in ("Bytes", "Objects")]
    return PutBucketQuotaInput(bucket_of(request), Quota(*limits))


def _limit(text: str | None) -> int | None:
    if text is None:
        return None
    if _NUMBER.fullmatch(text) is None:
        raise MalformedXml
    return int(text)
