"""Request authentication: SigV4 in a header, and SigV4 or SigV2 in a query or a form. Pure functions."""

from objstore.s3.signature.canonical import SignedParts
from objstore.s3.signature.chunked import ChunkChain
from objstore.s3.signature.form import SIGNATURE_FIELDS
from objstore.s3.signature.hoisting import hoisted_headers, with_signed_headers
from objstore.s3.signature.keys import (
    CredentialSource,
    SigningKey,
    SigningKeyCache,
    derive_signing_key,
)
from objstore.s3.signature.mechanism import Authenticator, is_presigned
from objstore.s3.signature.outcome import (
    Anonymous,
    Authenticated,
    Mechanism,
    Payload,
    PayloadMode,
    RegionPolicy,
)

__all__ = [
    "SIGNATURE_FIELDS",
    "Anonymous",
    "Authenticated",
    "Authenticator",
    "ChunkChain",
    "CredentialSource",
    "Mechanism",
    "Payload",
    "PayloadMode",
    "RegionPolicy",
    "SignedParts",
    "SigningKey",
    "SigningKeyCache",
    "derive_signing_key",
    "hoisted_headers",
    "is_presigned",
    "with_signed_headers",
]
