"""Validation of the website domains."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator

from objstore.config.addresses import host_names, parse_address
from objstore.config.settings import Settings
from objstore.s3.website import ANY_DOMAIN

__all__ = ["website_problems"]

_DOMAIN = re.compile(r"([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?")


def website_problems(settings: Settings) -> Iterator[str]:
    """Yield a message for each website domain that is malformed, or that is a name of the S3 API or the console."""
    listen = settings.listen
    try:
        names = host_names(listen, machine=socket.gethostname())
        console = parse_address(listen.console_address or ":0").host.lower()
    except ValueError:
        return  # The rule for addresses reports it.
    for domain in listen.website_domains:
        if domain != ANY_DOMAIN and not _DOMAIN.fullmatch(domain):
            yield f"website_domains: {domain!r} is not a domain name in lower case, without a scheme or port"
        elif domain in {*names.domains, *names.own, console}:
            yield f"website_domains: {domain!r} is a name of the S3 API or the console; use another, such as web.{domain}"
