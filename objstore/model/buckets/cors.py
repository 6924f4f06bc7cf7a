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
    """One CORS rule, as submitted. Origins and header names may contain one `*` wildcard."""

    origins: tuple[str, ...]
    methods: tuple[str, ...]
    headers: tuple[str, ...] = ()
    """The allowed request headers."""
    exposed: tuple[str, ...] = ()
    """The response headers that scripts may read."""
    max_age_s: int | None = None
    """How long a browser may cache a preflight response."""
    rule_id: str | None = None


class CorsConfiguration(msgspec.Struct, frozen=True, array_like=True):
    """The CORS rules of a bucket. The first match applies."""

    rules: tuple[CorsRule, ...]


CORS_CODEC: Final = RecordCodec(CorsConfiguration, version=1)
