"""Presigned URLs for share links, which work on the S3 port without the console."""

from __future__ import annotations

from typing import Final

from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.s3.signature.canonical import canonical_query, canonical_request, encode_component
from objstore.s3.signature.client import ClientSigner
from objstore.s3.uris import encode_key

__all__ = ["presigned_url"]

_ALGORITHM: Final = b"AWS4-HMAC-SHA256"


def presigned_url(  # noqa: PLR0913 - all that a signature covers, each by its name
    base: str,
    bucket: str,
    key: ObjectKey,
    *,
    version_id: str | None,
    access_key: str,
    secret: str,
    region: str,
    signed_at: Instant,
    expires_s: int,
    session_token: str = "",
) -> str:
    """Return a presigned GET URL. `base` is the S3 endpoint, without a path."""
    signer = ClientSigner(access_key, secret, region=region, service="s3", now=signed_at)
    values = {
        b"X-Amz-Algorithm": _ALGORITHM,
        b"X-Amz-Credential": signer.credential.encode(),
        b"X-Amz-Date": signer.timestamp.encode(),
        b"X-Amz-Expires": b"%d" % expires_s,
        b"X-Amz-SignedHeaders": b"host",
    }
    if version_id is not None:
        values[b"versionId"] = version_id.encode()
    if session_token:
        values[b"X-Amz-Security-Token"] = session_token.encode()
    query = canonical_query((name, encode_component(value)) for name, value in values.items())
    path = f"/{bucket}/{encode_key(key)}"
    host = base.partition("://")[2]
    request = canonical_request(
        "GET", path.encode(), query, f"host:{host}\n".encode(), b"host", b"UNSIGNED-PAYLOAD"
    )
    return f"{base}{path}?{query.decode('ascii')}&X-Amz-Signature={signer.sign(request)}"
