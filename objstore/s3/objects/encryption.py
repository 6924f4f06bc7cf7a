"""Server-side encryption headers of requests and responses (s3 rule 4.17).

No error repeats the value of a customer key or of its MD5.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Final

import msgspec

from objstore.model.encryption import CustomerKey, Encryption, EncryptionMode, EncryptionRequest
from objstore.model.errors import InvalidArgument, InvalidEncryptionAlgorithm, NotImplementedByStore
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "ALGORITHMS",
    "CONDITION_HEADERS",
    "SSE_HEADER",
    "UNSUPPORTED_ALGORITHMS",
    "check_key_id",
    "condition_headers",
    "customer_key",
    "encryption_headers",
    "encryption_request",
    "has_customer_key",
    "mode_of",
    "source_customer_key",
]

SSE_HEADER: Final = "x-amz-server-side-encryption"
_KEY_ID_HEADER: Final = f"{SSE_HEADER}-aws-kms-key-id"
_CONTEXT: Final = f"{SSE_HEADER}-context"
_BUCKET_KEY: Final = f"{SSE_HEADER}-bucket-key-enabled"
_CUSTOMER: Final = tuple(
    f"{SSE_HEADER}-customer-{part}" for part in ("algorithm", "key", "key-md5")
)
_SOURCE: Final = tuple(name.replace("x-amz-", "x-amz-copy-source-") for name in _CUSTOMER)
_WRITE_HEADERS: Final = (SSE_HEADER, _KEY_ID_HEADER, _CONTEXT, _BUCKET_KEY, *_CUSTOMER)
CONDITION_HEADERS: Final = (SSE_HEADER, _KEY_ID_HEADER, _CUSTOMER[0])
"""The headers that are also condition keys."""

ALGORITHMS: Final = {EncryptionMode.S3: "AES256", EncryptionMode.KMS: "aws:kms"}
"""The names of the modes in headers and documents."""
UNSUPPORTED_ALGORITHMS: Final = frozenset({"aws:kms:dsse", "aws:fsx", "aws:backup"})
_MODES: Final = {name: mode for mode, name in ALGORITHMS.items()}

_KEY_BYTES: Final = 32
_KEY_ID: Final = re.compile(r"[!-~]{0,2048}")
_REQUESTS: Final = "Requests specifying Server Side Encryption with Customer provided keys must"


def encryption_request(headers: Headers) -> EncryptionRequest | None:
    """Read the encryption headers of a write. Returns None if it has none."""
    if headers.keys().isdisjoint(_WRITE_HEADERS):
        return None
    algorithm, key_id = headers.get(SSE_HEADER), headers.get(_KEY_ID_HEADER, "")
    if algorithm is not None and not headers.keys().isdisjoint(_CUSTOMER):
        raise _invalid(
            "Server Side Encryption with Customer provided key is incompatible with the "
            "encryption method specified",
            algorithm,
        )
    mode = None if algorithm is None else mode_of(algorithm)
    if mode is not EncryptionMode.KMS and (key_id or headers.get(_CONTEXT)):
        raise _invalid(
            "Server Side Encryption with AWS KMS managed key requires HTTP header "
            "x-amz-server-side-encryption : aws:kms",
            algorithm or "",
        )
    check_key_id(key_id, name=_KEY_ID_HEADER)
    key = customer_key(headers)
    return EncryptionRequest(
        mode if key is None else EncryptionMode.CUSTOMER,
        key_id=key_id,
        context=_context(headers.get(_CONTEXT, "")),
        bucket_key=_bucket_key(headers.get(_BUCKET_KEY)),
        customer_key=key,
    )


def mode_of(algorithm: str) -> EncryptionMode:
    """Return the mode that an algorithm name selects. Raises `InvalidArgument` or `NotImplementedByStore`."""
    if algorithm in UNSUPPORTED_ALGORITHMS:
        raise NotImplementedByStore(
            f"The encryption method {algorithm} is not implemented. Use AES256 or aws:kms.",
            header=SSE_HEADER,
        )
    if algorithm not in _MODES:
        raise _invalid("The encryption method specified is not supported", algorithm)
    return _MODES[algorithm]


def check_key_id(key_id: str, *, name: str) -> None:
    """Reject a KMS key ID that could not be returned in a header."""
    if _KEY_ID.fullmatch(key_id) is None:
        raise invalid_argument(
            "A KMS key ID consists of at most 2048 printable ASCII characters, without spaces.",
            name=name,
            value=key_id,
        )


def customer_key(headers: Headers) -> CustomerKey | None:
    """Read the SSE-C key for the target of a request (s3 rule 4.17.3)."""
    return _customer_key(headers, _CUSTOMER)


def source_customer_key(headers: Headers) -> CustomerKey | None:
    return _customer_key(headers, _SOURCE)


def has_customer_key(headers: Headers) -> bool:
    """Return whether a request carries an SSE-C key, valid or not."""
    return _CUSTOMER[1] in headers or _SOURCE[1] in headers


def condition_headers(encryption: Encryption | EncryptionRequest | None) -> dict[str, str]:
    """Return the headers that name the algorithm and the KMS key of an encryption."""
    if encryption is None or encryption.mode is None:
        return {}
    if encryption.mode is EncryptionMode.CUSTOMER:
        return {_CUSTOMER[0]: "AES256"}
    headers = {SSE_HEADER: ALGORITHMS[encryption.mode]}
    if encryption.mode is EncryptionMode.KMS:
        named = encryption.key if isinstance(encryption, Encryption) else encryption
        headers[_KEY_ID_HEADER] = named.key_id
    return headers


def encryption_headers(encryption: Encryption | None, request: S3Request) -> HeaderPairs:
    """Return the response headers that describe how an object or upload is encrypted (s3 rule 4.17.1)."""
    if encryption is None:
        return []
    headers = condition_headers(encryption)
    if encryption.mode is EncryptionMode.CUSTOMER:
        md5 = _CUSTOMER[2]
        if md5 in request.headers:
            headers[f"{SSE_HEADER}-customer-key-MD5"] = request.headers[md5]
    elif encryption.mode is EncryptionMode.KMS:
        if encryption.context and _CONTEXT in request.headers:
            headers[_CONTEXT] = base64.b64encode(encryption.context).decode()
        if encryption.bucket_key:
            headers[_BUCKET_KEY] = "true"
    return [(name.encode(), value.encode()) for name, value in headers.items()]


def _customer_key(headers: Headers, names: tuple[str, ...]) -> CustomerKey | None:
    if headers.keys().isdisjoint(names):
        return None
    algorithm, key, md5 = (headers.get(name) for name in names)
    if algorithm is None:
        raise _invalid(f"{_REQUESTS} provide a valid encryption algorithm.")
    if key is None:
        raise _invalid(f"{_REQUESTS} provide an appropriate secret key.")
    if algorithm != "AES256":
        raise InvalidEncryptionAlgorithm(argument_name=SSE_HEADER, argument_value=algorithm)
    secret = _decoded(key)
    if secret is None or len(secret) != _KEY_BYTES:
        raise _invalid("The secret key was invalid for the specified algorithm.")
    if md5 is None:
        raise _invalid(f"{_REQUESTS} provide the client calculated MD5 of the secret key.")
    if _decoded(md5) != hashlib.md5(secret, usedforsecurity=False).digest():
        raise _invalid(
            "The calculated MD5 hash of the key did not match the hash that was provided."
        )
    return CustomerKey(secret)


def _context(text: str) -> bytes:
    if not text:
        return b""
    context = _decoded(text) or b""
    try:
        msgspec.json.decode(context, type=dict[str, str])
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise invalid_argument(
            f"The header '{_CONTEXT}' shall be Base64-encoded UTF-8 string holding JSON which "
            "represents a string-string map",
            name=_CONTEXT,
            value=text,
        ) from None
    return context


def _bucket_key(text: str | None) -> bool | None:
    if text is None:
        return None
    value = text.strip().lower()
    if value not in {"true", "false"}:
        raise invalid_argument("The value must be true or false.", name=_BUCKET_KEY, value=text)
    return value == "true"


def _decoded(text: str) -> bytes | None:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        return None


def _invalid(text: str, value: str = "") -> InvalidArgument:
    return invalid_argument(text, name=SSE_HEADER, value=value)
