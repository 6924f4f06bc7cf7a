"""Checksum, digest and length headers of a request, including the announced trailing checksum (s3 rules 3.1, 3.3).

This module validates only the headers. The body reader computes and compares the digests, and nothing is stored if one differs
(s3 rule 3.3.6).
"""

from __future__ import annotations

import re
from binascii import b2a_base64
from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import decode_digest, encode_digest, traits_of
from objstore.model.errors import (
    BadRequestError,
    EntityTooLarge,
    InvalidDigest,
    MalformedTrailer,
    MissingContentLength,
    NotImplementedByStore,
)
from objstore.model.limits import SINGLE_PUT_BYTES_MAX
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.header_plan import CHECKSUM_PREFIX, PLANS

__all__ = [
    "BodyExpectations",
    "algorithm_header",
    "checksum_headers",
    "checksum_text",
    "checksum_type_of",
    "expected_checksums",
    "new_upload_checksum",
    "object_checksum",
    "require_digest",
]

_ALGORITHMS: Final[Mapping[str, ChecksumAlgorithm]] = {
    algorithm.value: algorithm for algorithm in ChecksumAlgorithm
}

_BY_HEADER: Final = {CHECKSUM_PREFIX + name: algorithm for name, algorithm in _ALGORITHMS.items()}
_HEADER_NAMES: Final = {algorithm: name.encode() for name, algorithm in _BY_HEADER.items()}
_TYPE_HEADERS: Final = {
    kind: (b"x-amz-checksum-type", kind.value.encode()) for kind in ChecksumType
}
_FULL_OBJECT: Final = ChecksumType.FULL_OBJECT
_COMPOSITE: Final = ChecksumType.COMPOSITE

_STREAMING: Final = "STREAMING-"
_TRAILER_SUFFIX: Final = "-TRAILER"
_SIZE_DIGITS_MAX: Final = 19
_COMPOSITE_VALUE: Final = re.compile(r"([A-Za-z0-9+/=]+)-([1-9][0-9]{0,4})", re.ASCII)
_MULTIPLE_TEXT: Final = (
    "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed."
)


class BodyExpectations(msgspec.Struct, frozen=True, gc=False):
    """The digests and the length that a request announces for its body."""

    content_md5: bytes | None
    """16 raw bytes of Content-MD5."""
    checksum: Checksum | None
    """The checksum from a header; always FULL_OBJECT."""
    trailer_algorithm: ChecksumAlgorithm | None
    """The algorithm of the checksum announced for the trailer of an aws-chunked body."""
    size_bytes: int | None
    """The announced length of the decoded body, or None if it is unknown."""

    @property
    def algorithm(self) -> ChecksumAlgorithm | None:
        """The algorithm that the client chose, for a header or a trailer."""
        return self.trailer_algorithm if self.checksum is None else self.checksum.algorithm


def expected_checksums(
    request: S3Request,
    *,
    size_bytes_max: int = SINGLE_PUT_BYTES_MAX,
    is_length_required: bool = True,
) -> BodyExpectations:
    """Parse the headers that describe the body.

    A request with neither a length nor a transfer coding has no body (RFC 9112 section 6.3). That is rejected for object data
    (s3 rule 1.6.2). With `is_length_required=False` it counts as empty, so that `curl -X PUT` can create a bucket. The
    checksum headers of CompleteMultipartUpload describe the object, not the XML body, so they are skipped (s3 rule 3.5.7).

    Raises `InvalidDigest`, `BadRequestError`, `MalformedTrailer`, `MissingContentLength`, `EntityTooLarge`,
    `InvalidArgument`, or `NotImplementedByStore` for a transfer coding.
    """
    headers = request.headers
    if headers.get("transfer-encoding", "chunked").lower() != "chunked":
        # Only the chunked transfer coding marks the end of a body (RFC 9112 section 6.1).
        raise NotImplementedByStore(header="Transfer-Encoding")
    speaks_of_object = request.method == "POST" and "uploadId" in request.query
    checksum = None
    if not speaks_of_object and (found := _single_value_header(headers)):
        algorithm, value = found
        checksum = Checksum(algorithm, _FULL_OBJECT, _checksum_value(algorithm, value))
    trailer = _trailer_algorithm(headers) if "x-amz-trailer" in headers else None
    if checksum is not None and trailer is not None:
        raise BadRequestError(_MULTIPLE_TEXT)
    expectations = BodyExpectations(
        _content_md5(headers["content-md5"]) if "content-md5" in headers else None,
        checksum,
        trailer,
        _announced_size(headers, size_bytes_max, is_required=is_length_required),
    )
    if "x-amz-sdk-checksum-algorithm" in headers and not speaks_of_object:
        _check_sdk_algorithm(headers["x-amz-sdk-checksum-algorithm"], expectations.algorithm)
    return expectations


def require_digest(headers: Headers) -> None:
    """Raise `BadRequestError` unless a digest of the body is announced (s3 rule 3.1.2)."""
    if "content-md5" in headers or "x-amz-trailer" in headers:
        return
    if PLANS[tuple(headers)].checksums:
        return
    raise BadRequestError(
        "Missing required header for this request: Content-MD5 OR x-amz-checksum-*"
    )


def _checksum_value(algorithm: ChecksumAlgorithm, text: str) -> bytes:
    """Return the raw digest of a header value. Raises `BadRequestError` (s3 rule 3.3.2)."""
    digest = decode_digest(algorithm, text)
    if digest is None:
        raise BadRequestError(f"Value for {CHECKSUM_PREFIX}{algorithm.value} header is invalid.")
    return digest


def _single_value_header(headers: Headers) -> tuple[ChecksumAlgorithm, str] | None:
    """Find the one header that carries a checksum value. Raises `BadRequestError` for several or unknown ones."""
    found: tuple[ChecksumAlgorithm, str] | None = None
    for name in PLANS[tuple(headers)].checksums:
        algorithm = _BY_HEADER.get(name)
        if algorithm is None:
            raise BadRequestError(
                "The algorithm type you specified in x-amz-checksum- header is invalid."
            )
        if found is not None:
            raise BadRequestError(_MULTIPLE_TEXT)
        found = algorithm, headers[name]
    return found


def _content_md5(value: str) -> bytes:
    digest = decode_digest(ChecksumAlgorithm.MD5, value)
    if digest is None:
        raise InvalidDigest("The Content-MD5 you specified was invalid.", content_md5=value)
    return digest


def _trailer_algorithm(headers: Headers) -> ChecksumAlgorithm:
    """Read `x-amz-trailer` (s3 rule 2.4.6)."""
    value = headers["x-amz-trailer"]
    algorithm = _BY_HEADER.get(value.strip().lower())
    if algorithm is None:
        names = [name.strip().lower() for name in value.split(",")]
        if len(names) > 1 and all(name.startswith(CHECKSUM_PREFIX) for name in names):
            raise BadRequestError(_MULTIPLE_TEXT)
        raise BadRequestError("The value specified in the x-amz-trailer header is not supported")
    if not headers.get("x-amz-content-sha256", "").endswith(_TRAILER_SUFFIX):
        # Otherwise the announced checksum would never arrive, and the body would be stored unverified.
        raise MalformedTrailer
    return algorithm


def _check_sdk_algorithm(value: str, sent: ChecksumAlgorithm | None) -> None:
    """Check that `x-amz-sdk-checksum-algorithm` matches the checksum that was sent (s3 rule 3.3.3)."""
    if sent is None:
        raise BadRequestError(
            "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or "
            "x-amz-trailer headers were found."
        )
    if _ALGORITHMS.get(value.lower()) is not sent:
        raise BadRequestError("Value for x-amz-sdk-checksum-algorithm header is invalid.")


def _announced_size(headers: Headers, size_bytes_max: int, *, is_required: bool) -> int | None:
    """Read the announced length of the decoded body (s3 rules 1.6.2, 1.6.3, 2.4.4)."""
    is_streaming = headers.get("x-amz-content-sha256", "").startswith(_STREAMING)
    name = "x-amz-decoded-content-length" if is_streaming else "content-length"
    value = headers.get(name)
    if value is None:
        if is_streaming or "transfer-encoding" in headers:
            return None
        if not is_required:
            return 0
        raise MissingContentLength
    if not (value.isdigit() and value.isascii() and len(value) <= _SIZE_DIGITS_MAX):
        raise invalid_argument(
            "The length of the body must be a whole number.", name=name, value=value
        )
    size = int(value)
    if size > size_bytes_max:
        raise EntityTooLarge(proposed_size=size, max_size_allowed=size_bytes_max)
    return size


def algorithm_header(headers: Headers) -> ChecksumAlgorithm | None:
    """Read `x-amz-checksum-algorithm`, in any case (s3 rules 3.3.4, 3.3.5). Raises `BadRequestError`."""
    value = headers.get("x-amz-checksum-algorithm")
    if value is None:
        return None
    algorithm = _ALGORITHMS.get(value.lower())
    if algorithm is None:
        valid = ", ".join(known.name for known in ChecksumAlgorithm)
        raise BadRequestError(
            "Checksum algorithm provided is unsupported. Please try again with any of the valid "
            f"types: [{valid}]"
        )
    return algorithm


def checksum_type_of(headers: Headers) -> ChecksumType | None:
    """Read `x-amz-checksum-type`. Raises `BadRequestError` for an unknown one."""
    value = headers.get("x-amz-checksum-type")
    if value is None:
        return None
    try:
        return ChecksumType(value.upper())
    except ValueError as error:
        raise BadRequestError("Value for x-amz-checksum-type header is invalid.") from error


def new_upload_checksum(
    headers: Headers,
) -> tuple[ChecksumAlgorithm | None, ChecksumType | None]:
    """Resolve algorithm and type of a new multipart upload: both, or neither (s3 rules 3.3.4 and 3.5.1)."""
    algorithm, wanted = algorithm_header(headers), checksum_type_of(headers)
    if algorithm is None:
        if wanted is not None:
            raise BadRequestError(
                "The x-amz-checksum-type header can only be used with the "
                "x-amz-checksum-algorithm header."
            )
        return None, None
    traits = traits_of(algorithm)
    resolved = wanted or traits.multipart_type_default
    if resolved not in traits.multipart_types:
        raise BadRequestError(
            f"The {resolved.value} checksum type cannot be used with the {algorithm.value} "
            "checksum algorithm."
        )
    return algorithm, resolved


def object_checksum(headers: Headers) -> Checksum | None:
    """Read the value header of CompleteMultipartUpload, with or without `-<parts>` (s3 rule 3.5.7)."""
    found = _single_value_header(headers)
    if found is None:
        return None
    algorithm, value = found
    match = _COMPOSITE_VALUE.fullmatch(value)
    if match is None:
        return Checksum(algorithm, ChecksumType.FULL_OBJECT, _checksum_value(algorithm, value))
    digest = _checksum_value(algorithm, match[1])
    return Checksum(algorithm, ChecksumType.COMPOSITE, digest, int(match[2]))


def checksum_text(checksum: Checksum) -> str:
    """Return the value as headers and documents show it; composite ones end in `-<parts>` (s3 rule 3.4.5)."""
    text = encode_digest(checksum.digest)
    if checksum.parts_count and checksum.type is _COMPOSITE:
        return f"{text}-{checksum.parts_count}"
    return text


def checksum_headers(checksum: Checksum | None) -> list[tuple[bytes, bytes]]:
    """Return `x-amz-checksum-<alg>` and `x-amz-checksum-type` (s3 rule 3.4.1); nothing for None."""
    if checksum is None:
        return []
    value = (
        checksum_text(checksum).encode()
        if checksum.parts_count
        else b2a_base64(checksum.digest, newline=False)
    )
    return [(_HEADER_NAMES[checksum.algorithm], value), _TYPE_HEADERS[checksum.type]]
