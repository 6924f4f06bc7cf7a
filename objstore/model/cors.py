"""CORS rules as stored with a bucket (s3 rule 6.5).

They are a separate record nested in the bucket record. It stays encoded when the bucket is read, and is decoded only for
cross-origin requests.
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.versioned import RecordCodec

__all__ = ["CORS_CODEC", "CorsConfiguration", "CorsRule"]


class CorsRule(msgspec.Struct, frozen=True, array_like=True):
    """One rule, in the words of its owner. Origins and names of headers may have one `*`, for any text."""

    origins: tuple[str, ...]
    methods: tuple[str, ...]
    headers: tuple[str, ...] = ()
    """Those that a page may send."""
    exposed: tuple[str, ...] = ()
    """Headers of the answer that a page may read."""
    max_age_s: int | None = None
    """How long a browser may remember the answer to its question."""
    rule_id: str | None = None


class CorsConfiguration(msgspec.Struct, frozen=True, array_like=True):
    """All rules of a bucket; the first that fits counts."""

    rules: tuple[CorsRule, ...]


CORS_CODEC: Final = RecordCodec(CorsConfiguration, version=1)
