"""The access rule of Requester Pays buckets. Nothing is billed."""

from __future__ import annotations

from typing import Final

from objstore.model.errors import AccessDenied
from objstore.model.objects import BucketRecord
from objstore.policy.statement import Principal
from objstore.s3.request import S3Request

__all__ = ["require_payer"]

_PAYER: Final = "x-amz-request-payer"


def require_payer(bucket: BucketRecord, principal: Principal, request: S3Request) -> None:
    """Deny anonymous callers, and those of other accounts unless the request accepts the charges."""
    if principal.account == bucket.owner or principal.is_administrator:
        return
    if not bucket.has_configuration("requestPayment"):
        return
    if not principal.account:
        raise AccessDenied("Anonymous access to a Requester Pays bucket is not allowed.")
    payer = request.headers.get(_PAYER) or request.query.get(_PAYER) or ""
    if payer.lower() != "requester":
        raise AccessDenied(f"This is a Requester Pays bucket. Send the header {_PAYER}: requester.")
