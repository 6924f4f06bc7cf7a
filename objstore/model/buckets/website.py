"""The stored website configuration of a bucket (`docs/formats/website.md`)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.versioned import RecordCodec

__all__ = ["WEBSITE_CODEC", "Redirect", "RoutingRule", "WebsiteConfiguration"]


class Redirect(Struct, frozen=True, array_like=True):
    """The target of a redirect. A part that is None is taken from the request."""

    host: str | None = None
    protocol: str | None = None
    status: int | None = None
    """None means 301."""
    key_prefix: str | None = None
    """Replaces the prefix that the rule matched."""
    key: str | None = None
    """Replaces the whole key."""


class RoutingRule(Struct, frozen=True, array_like=True):
    """A redirect for the requests that meet both conditions. A condition that is None always holds."""

    redirect: Redirect
    key_prefix: str | None = None
    error_status: int | None = None


class WebsiteConfiguration(Struct, frozen=True, array_like=True):
    """Has either `redirect_all` alone, or `index_suffix` and optionally the other fields."""

    index_suffix: str = ""
    error_key: str | None = None
    rules: tuple[RoutingRule, ...] = ()
    redirect_all: Redirect | None = None


WEBSITE_CODEC: Final = RecordCodec(WebsiteConfiguration, version=1)
