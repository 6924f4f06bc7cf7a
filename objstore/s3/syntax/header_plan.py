"""The decoding plan of a request: what follows from its header names alone.

A client sends the same few lists of names with ever new values. Each list is classified once, so that decoders neither scan the
headers for prefixes nor look for features that the request does not use.
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.s3.syntax.memo import Memo

__all__ = [
    "CHECKSUM_PREFIX",
    "MINIO_PREFIX",
    "PLANS",
    "RDMA_HEADER",
    "SNOWBALL_HEADER",
    "USER_METADATA_PREFIX",
    "HeaderPlan",
]

CHECKSUM_PREFIX: Final = "x-amz-checksum-"
USER_METADATA_PREFIX: Final = "x-amz-meta-"
MINIO_PREFIX: Final = "x-minio-"
RDMA_HEADER: Final = "x-amz-rdma-token"
SNOWBALL_HEADER: Final = "x-amz-meta-snowball-auto-extract"
"""An instruction to MinIO, although it is named like user metadata."""

_CHECKSUM_SETTINGS: Final = frozenset(
    {"x-amz-checksum-algorithm", "x-amz-checksum-mode", "x-amz-checksum-type"}
)
_ROUTINE: Final = frozenset(
    {
        "x-amz-content-sha256",
        "x-amz-date",
        "x-amz-decoded-content-length",
        "x-amz-sdk-checksum-algorithm",
        "x-amz-security-token",
        "x-amz-trailer",
        "x-amz-user-agent",
    }
)
"""Headers that SDKs add to sign and frame a request."""


class HeaderPlan(msgspec.Struct, frozen=True, gc=False):
    """The classification of one list of header names."""

    metadata: tuple[str, ...]
    """The `x-amz-meta-*` headers, in order of arrival."""
    checksums: tuple[str, ...]
    """The `x-amz-checksum-*` headers that carry a value, in order of arrival."""
    has_options: bool
    """There is a condition, or an `x-amz-*` header other than metadata, checksums and signing.

    Unknown headers count, so the header of a new feature reaches its decoder without being listed here.
    """
    extensions: tuple[str, ...]
    """The headers of MinIO's extensions."""


def _plan(names: tuple[str, ...]) -> HeaderPlan:
    metadata, checksums = [], []
    has_options = False
    for name in names:
        if name in _ROUTINE or not name.startswith(("x-amz-", "if-")):
            continue
        if name.startswith(USER_METADATA_PREFIX):
            metadata.append(name)
        elif not name.startswith(CHECKSUM_PREFIX):
            has_options = True
        elif name not in _CHECKSUM_SETTINGS:
            checksums.append(name)
    extensions = tuple(
        name
        for name in names
        if name.startswith(MINIO_PREFIX) or name in {RDMA_HEADER, SNOWBALL_HEADER}
    )
    return HeaderPlan(tuple(metadata), tuple(checksums), has_options, extensions)


PLANS: Final = Memo(_plan, key_size_max=768, size_of=lambda names: len(": \r\n".join(names)))
"""Plans by header names: `PLANS[tuple(headers)]`."""
