"""The query parameters of a presigned URL that stand for headers (s3 rules 2.3.8, 2.3.9).

The holder of a URL chooses its unsigned headers, so none of those may replace or weaken a signed value.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.checksums.digests import decode_digest, digest_of
from objstore.model.errors import AccessDenied, InvalidArgument
from objstore.s3.signature.canonical import decode_component, query_pairs
from objstore.s3.signature.presigned import PARAMETERS

__all__ = ["hoisted_headers", "with_signed_headers"]

_STANDARD: Final = frozenset(
    b"cache-control content-disposition content-encoding content-language content-length content-md5 content-type "
    b"if-match if-modified-since if-none-match if-unmodified-since range".split()
)
_SDK_ALGORITHM: Final = b"x-amz-sdk-checksum-algorithm"
_CHECKSUM: Final = b"x-amz-checksum-"
_ALGORITHMS: Final = {_CHECKSUM + one.value.encode(): one for one in ChecksumAlgorithm}
_IGNORED: Final = PARAMETERS | {
    _SDK_ALGORITHM,
    *(_CHECKSUM + one for one in (b"algorithm", b"mode", b"type")),
}
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")


def with_signed_headers(
    sent: Mapping[str, str], query: Mapping[str, str], raw_query: bytes
) -> dict[str, str]:
    """Return the effective headers of a presigned request. Raises `AccessDenied` if its body could have another length."""
    hoisted: dict[str, str] = {}
    for raw_name, raw_value in hoisted_headers(raw_query):
        name, value = raw_name.decode("ascii"), raw_value.decode("utf-8", "replace")
        hoisted[name] = f"{hoisted[name]},{value}" if name in hoisted else value
    if (
        "AWSAccessKeyId" in query
    ):  # Version 2 signs the header if there is one, and never outer spaces.
        return {name: value.strip(" \t") for name, value in hoisted.items()} | dict(sent)
    names = query.get("X-Amz-SignedHeaders") or next(
        (value for name, value in query.items() if name.lower() == "x-amz-signedheaders"), ""
    )
    signed = hoisted | {name: sent[name] for name in names.lower().split(";") if name in sent}
    headers = {**sent, **signed}
    if "range" in signed and "if-range" not in signed:
        headers.pop("if-range", None)  # A mismatch would return the whole object.
    if length := signed.get("content-length"):
        framing = "" if "x-amz-content-sha256" in signed else sent.get("x-amz-content-sha256", "")
        if sent.get("content-length", "0") != length or framing.startswith("STREAMING-"):
            raise AccessDenied("The body must have the Content-Length that the URL was signed for.")
    return headers


def hoisted_headers(query: bytes) -> list[tuple[bytes, bytes]]:
    """Return the parameters that stand for headers, with lower-case names and decoded values, in order of arrival.

    Raises `InvalidArgument` for control characters: a line break would let the signer of one URL inject headers into the
    responses to other requests.
    """
    hoisted: list[tuple[bytes, bytes]] = []
    others = [
        term for term in query.split(b"&") if term.partition(b"=")[0].lower() not in PARAMETERS
    ]
    pairs = query_pairs(b"&".join(others))
    for encoded_name, encoded_value in pairs:
        name = encoded_name.lower()
        is_header = name.startswith(b"x-amz-") or (name in _STANDARD and encoded_value)
        if not is_header or name in _IGNORED or b"%" in name:
            continue
        value = decode_component(encoded_value)
        if _CONTROL.search(value):
            raise InvalidArgument(
                "A query parameter that replaces a header must not contain control characters.",
                argument_name=name.decode("ascii"),
            )
        if not (
            name in _ALGORITHMS
            and _is_placeholder(_ALGORITHMS[name], value, [one.lower() for one, _ in pairs])
        ):
            hoisted.append((name, value))
    return hoisted


def _is_placeholder(algorithm: ChecksumAlgorithm, value: bytes, names: list[bytes]) -> bool:
    """Return whether an SDK computed a checksum by itself, without the body. CRC32 is their default."""
    is_automatic = algorithm is ChecksumAlgorithm.CRC32 or _SDK_ALGORITHM in names
    return is_automatic and decode_digest(algorithm, value) == digest_of(algorithm, b"")
