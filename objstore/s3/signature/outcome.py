"""Authentication results: the signer, the mechanism, and how the payload is signed.

Values only. `Authenticated` holds key material, which its text representation omits.
"""

from __future__ import annotations

from binascii import a2b_hex
from enum import Enum
from typing import Final

import msgspec

from objstore.model.checksums.digests import EMPTY_SHA256
from objstore.model.errors import BadRequestError
from objstore.s3.signature.keys import SERVICE, SigningKey
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "Anonymous",
    "Authenticated",
    "Mechanism",
    "Payload",
    "PayloadMode",
    "RegionPolicy",
    "parse_payload",
]


class Mechanism(Enum):
    """The authentication mechanism of a request (s3 rule 2.1.1)."""

    V4_HEADER = "AWS4-HMAC-SHA256 header"
    V4_PRESIGNED = "AWS4-HMAC-SHA256 query"
    V2_HEADER = "AWS header"
    V2_PRESIGNED = "AWS query"
    FORM = "form fields"
    ANONYMOUS = "none"


class PayloadMode(Enum):
    """How the body is framed and covered (s3 rule 2.2.9)."""

    SIGNED_HEX = "sha256"
    UNSIGNED = "UNSIGNED-PAYLOAD"
    STREAMING_SIGNED = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
    STREAMING_SIGNED_TRAILER = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
    STREAMING_UNSIGNED_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"

    def __init__(self, value: str) -> None:
        self.is_chunked = value.startswith("STREAMING-")
        """The body is aws-chunked, whatever Content-Encoding says (s3 rule 2.4.1)."""
        self.is_signed_stream = value.startswith("STREAMING-AWS4-")
        """Every chunk carries a signature."""


class Payload(msgspec.Struct, frozen=True, gc=False):
    """The mode, and for SIGNED_HEX the 32 bytes that the SHA-256 of the body must equal."""

    mode: PayloadMode
    sha256: bytes = b""


UNSIGNED: Final = Payload(PayloadMode.UNSIGNED)

_SIGNED_HEX: Final = PayloadMode.SIGNED_HEX
_CONSTANTS: Final = {
    EMPTY_SHA256.hex().encode(): Payload(_SIGNED_HEX, EMPTY_SHA256),
    **{mode.value.encode(): Payload(mode) for mode in PayloadMode if mode is not _SIGNED_HEX},
}
_ECDSA: Final = (
    b"STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD",
    b"STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD-TRAILER",
)

MECHANISM_NOT_SUPPORTED: Final = (
    "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256."
)


def parse_payload(value: bytes) -> Payload:
    """Read `x-amz-content-sha256`.

    Raises `InvalidArgument` for an unknown value and `BadRequestError` for the ECDSA forms.
    """
    constant = _CONSTANTS.get(value)
    if constant is not None:
        return constant
    if len(value) == 64:
        try:
            return Payload(_SIGNED_HEX, a2b_hex(value))
        except ValueError:
            pass
    if value in _ECDSA:
        raise BadRequestError(MECHANISM_NOT_SUPPORTED)
    raise invalid_argument(
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, "
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid "
        "sha256 value.",
        name="x-amz-content-sha256",
        value=value.decode("utf-8", "replace"),
    )


class Anonymous(msgspec.Struct, frozen=True, gc=False):
    """An unsigned request. It may still announce the framing or digest of its body."""

    payload: Payload


class Authenticated(msgspec.Struct, frozen=True, gc=False):
    """A request with a verified signature. It has not been authorized yet."""

    mechanism: Mechanism
    access_key: str
    payload: Payload
    signature: bytes
    """64 hex digits, the seed of the chunk signatures; base64 for version 2, which has none."""
    scope: bytes
    """`date/region/s3/aws4_request`; empty for version 2, like the next two."""
    timestamp: bytes
    """`yyyymmddThhmmssZ`, as in the string to sign."""
    signing_key: SigningKey
    session_token: str | None = None
    """As sent. The caller must check that it belongs to the access key (s3 rule 2.2.16)."""

    def __repr__(self) -> str:
        return (
            f"Authenticated({self.access_key!r}, {self.mechanism.name}, {self.payload.mode.name})"
        )


class RegionPolicy(msgspec.Struct, frozen=True):
    """The regions accepted in a credential scope: only `region` if `strict`, otherwise any (2.2.14)."""

    region: str = "us-east-1"
    strict: bool = False
    service: str = SERVICE
