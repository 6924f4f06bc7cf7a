"""The meaning of S3 errors. Stores use different statuses and codes for the same cause. Pure."""

from __future__ import annotations

from typing import Final

from objstore.outbound.errors import OutboundError

__all__ = [
    "ACCOUNT_CODES",
    "CREDENTIAL_CODES",
    "LIMIT_CODES",
    "is_denied",
    "is_final",
    "is_unsupported",
]

CREDENTIAL_CODES: Final = frozenset(
    {"ExpiredToken", "InvalidAccessKeyId", "InvalidToken", "InvalidTokenId", "SignatureDoesNotMatch", "TokenRefreshRequired"}
)  # fmt: skip
ACCOUNT_CODES: Final = frozenset(
    {
        *("InvalidAccessKeyId", "RequestTimeTooSkewed", "AuthorizationHeaderMalformed"),
        *("NoSuchBucket", "QuotaExceeded", "XMinioAdminBucketQuotaExceeded"),
        *("AccountProblem", "AllAccessDisabled", "NotEntitled", "AuthenticationLockout"),
        *("RequestRateLimitExceeded", "StorageQuotaExceeded"),
    }
)
"""These concern every request for a bucket."""
LIMIT_CODES: Final = frozenset(
    {"EntityTooLarge", "KeyTooLongError", "MetadataTooLarge", "RequestHeaderSectionTooLarge"}
)
"""The object exceeds a limit of the store."""

_DENIAL_CODES: Final = frozenset({"", "AccessDenied", "AccessForbidden", "Forbidden"})


def is_denied(error: OutboundError) -> bool:
    """Return whether valid keys lack a permission. For HEAD, whose errors have no code, the keys may also be wrong."""
    return error.status == 403 and error.code in _DENIAL_CODES


def is_unsupported(error: OutboundError) -> bool:
    """Return whether the store may lack the call, or one of its parameters or headers."""
    return (
        error.status in {400, 405, 501}
        and error.code not in LIMIT_CODES
        and _concerns_request(error)
    )


def is_final(error: OutboundError) -> bool:
    """Return whether the store would reject the same request again, whatever permissions its keys get."""
    is_explained = error.code and error.status in {400, 405}
    is_refused = is_explained or error.status in {413, 414, 431, 501} or error.code in LIMIT_CODES
    return bool(is_refused) and _concerns_request(error)


def _concerns_request(error: OutboundError) -> bool:
    code = error.code
    is_general = code in CREDENTIAL_CODES or code in ACCOUNT_CODES or code.startswith("KMS.")
    return not (error.retryable or is_general)
