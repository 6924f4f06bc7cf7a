"""CORS rule matching and response headers (s3 rule 6.5).

    configuration, cross-origin request -> first matching rule -> grant -> headers

A browser sends a preflight request before any request that an HTML form could not have sent, and checks the headers of every
response before a page may read it. No request is denied here. Without a grant it is served as usual, and the browser withholds
the response from the page.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec

from objstore.model.buckets.cors import CORS_CODEC, CorsConfiguration, CorsRule
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import Headers

__all__ = [
    "Grant",
    "Question",
    "asked_names",
    "configuration_of",
    "default_configuration",
    "grant_headers",
    "grant_of",
    "shared_headers",
]

_WILDCARD: Final = "*"
_VARY: Final = (
    b"Vary",
    b"Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
)
"""Sent even without an Origin header, or a cache could serve a response without CORS headers to a cross-origin request."""
_NAMES_MAX: Final = 100
"""The limit on header names in a preflight request, because each is matched against every rule."""
_METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE")
_EXPOSED: Final = (
    *("ETag", "Date", "Accept-Ranges", "Content-Range", "Content-Encoding", "Content-Disposition"),
    *("Location", "x-amz-request-id", "x-amz-version-id", "x-amz-delete-marker", _WILDCARD),
)
"""Browsers ignore the wildcard in requests with credentials, so the common headers are also named."""


class Question(msgspec.Struct, frozen=True, gc=False):
    """A cross-origin request, as CORS rules see it."""

    origin: str
    method: str
    names: tuple[str, ...] = ()
    """The request's header names, in lower case."""


class Grant(msgspec.Struct, frozen=True, gc=False):
    """The result of a matching CORS rule."""

    origin: str
    """`*` if the rule allows all origins. Otherwise the request's origin, which may then also send credentials."""
    names: tuple[str, ...]
    rule: CorsRule


def default_configuration(origins: Sequence[str]) -> bytes:
    """Return the record of a rule that allows everything to these origins; empty without origins."""
    if not origins:
        return b""
    if _WILDCARD in origins:
        # A pattern echoes the origin, which requests with credentials need.
        origins = ("http://*", "https://*", _WILDCARD)
    rule = CorsRule(tuple(origins), _METHODS, (_WILDCARD,), _EXPOSED)
    return CORS_CODEC.encode(CorsConfiguration((rule,)))


def asked_names(headers: Headers) -> tuple[str, ...]:
    listed = headers.get("access-control-request-headers", "").lower().split(",")
    return tuple(name for name in map(str.strip, listed) if name)


def grant_of(configuration: CorsConfiguration, question: Question) -> Grant | None:
    """Return the grant of the first rule that allows the origin, the method and all headers, or None (s3 rule 6.5.3)."""
    if len(question.names) > _NAMES_MAX:
        return None
    for rule in configuration.rules:
        if question.method not in rule.methods:
            continue
        origin = next((one for one in rule.origins if _fits(one, question.origin)), None)
        if origin is None or not _allows(rule, question.names):
            continue
        shown = _WILDCARD if origin == _WILDCARD else question.origin
        return Grant(shown, question.names, rule)
    return None


def _allows(rule: CorsRule, names: tuple[str, ...]) -> bool:
    allowed = [pattern.lower() for pattern in rule.headers] if names else []
    return all(any(_fits(pattern, name) for pattern in allowed) for name in names)


def _fits(pattern: str, text: str) -> bool:
    """Match a text against a pattern with at most one `*` wildcard."""
    head, star, tail = pattern.partition(_WILDCARD)
    if not star:
        return pattern == text
    return len(text) >= len(head) + len(tail) and text.startswith(head) and text.endswith(tail)


def grant_headers(grant: Grant) -> HeaderPairs:
    """Return the CORS response headers for a grant (s3 rule 6.5.4)."""
    rule = grant.rule
    headers = [
        (b"Access-Control-Allow-Origin", grant.origin.encode()),
        (b"Access-Control-Allow-Methods", ", ".join(rule.methods).encode()),
    ]
    if grant.names:
        headers.append((b"Access-Control-Allow-Headers", ", ".join(grant.names).encode()))
    if rule.exposed:
        headers.append((b"Access-Control-Expose-Headers", ", ".join(rule.exposed).encode()))
    if rule.max_age_s is not None:
        headers.append((b"Access-Control-Max-Age", b"%d" % rule.max_age_s))
    if grant.origin != _WILDCARD:
        headers.append((b"Access-Control-Allow-Credentials", b"true"))
    headers.append(_VARY)
    return headers


def shared_headers(configuration: bytes, method: str, headers: Headers) -> HeaderPairs:
    """Return the CORS headers for an ordinary response (s3 rule 6.5.5). `configuration` is the bucket's encoded rules."""
    if not configuration:
        return []
    origin = headers.get("origin")
    if origin is None:
        return [_VARY]
    asked = headers.get("access-control-request-method", method)
    grant = grant_of(configuration_of(configuration), Question(origin, asked, asked_names(headers)))
    return [_VARY] if grant is None else grant_headers(grant)


@lru_cache(maxsize=256)
def configuration_of(record: bytes) -> CorsConfiguration:
    return CORS_CODEC.decode(record)
