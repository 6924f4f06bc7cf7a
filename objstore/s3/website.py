"""The website protocol without I/O: host names, redirects and HTML error pages."""

from __future__ import annotations

import html
from http import HTTPStatus
from string import punctuation
from typing import Final
from urllib.parse import quote

from objstore.model.buckets.website import Redirect, WebsiteConfiguration
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_code, error_reply
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.routing.hosts import HostNames, read_host

__all__ = [
    "ANY_DOMAIN",
    "error_page",
    "folder_redirect",
    "object_redirect",
    "rule_redirect",
    "website_bucket",
]

ANY_DOMAIN: Final = "*"
"""As a website domain: every host that is not a name of the S3 API is the name of a bucket."""


def website_bucket(host: str, domains: tuple[str, ...], s3_names: HostNames) -> str | None:
    """Return the bucket whose website a Host header names, or None for a host of the S3 API.

    The longest matching name decides. The result does not depend on which buckets exist, so a new bucket cannot take over a host.
    """
    name = host.lower().partition(":")[0].removesuffix(".")
    known = (*s3_names.domains, *s3_names.own, *domains)
    base = max((one for one in known if f".{name}".endswith(f".{one}")), key=len, default=None)
    if base is None:
        return name if ANY_DOMAIN in domains and read_host(host, s3_names).is_open else None
    return name.removesuffix(f".{base}") if base in domains else None


def rule_redirect(
    website: WebsiteConfiguration, request: S3Request, error_status: int | None = None
) -> Reply | None:
    """Return the redirect of the first matching rule: before the lookup, or after it has failed with `error_status`."""
    key = (request.key or b"").decode()
    if website.redirect_all is not None:
        return _redirect_to(website.redirect_all, request, key, "")
    for rule in website.rules:
        prefix = rule.key_prefix or ""
        if rule.error_status == error_status and key.startswith(prefix):
            return _redirect_to(rule.redirect, request, key, prefix)
    return None


def _redirect_to(target: Redirect, request: S3Request, key: str, prefix: str) -> Reply:
    if target.key is not None:
        path = _as_url(target.key)
    elif target.key_prefix is not None:
        path = _as_url(target.key_prefix) + quote(key.removeprefix(prefix))
    else:
        path = quote(key)
    origin = f"{target.protocol or request.raw.scheme}://{target.host or _as_url(request.host)}"
    return _redirect(target.status or 301, f"{origin}/{path}")


def folder_redirect(key: bytes) -> Reply:
    """Return the redirect from `/docs` to `/docs/`."""
    path = quote(key)
    if path.startswith("/"):  # A browser would read `//name` as another host.
        path = f"%2F{path[1:]}"
    return _redirect(302, f"/{path}/")


def object_redirect(location: str) -> Reply:
    """Return the redirect for an object that has `x-amz-website-redirect-location`."""
    return _redirect(301, _as_url(location))


def _as_url(text: str) -> str:
    """Escape only what no URL can contain. Owners write targets such as `#!/` or `search?q=`."""
    return quote(text, safe=punctuation)


def _redirect(status: int, location: str) -> Reply:
    return Reply(status, [(b"Location", location.encode("ascii"))])


def error_page(
    error: ObjstoreError, request_id: str, document_error: ObjstoreError | None = None
) -> Reply:
    """Return the built-in error page. `document_error` is the reason why the bucket's error document was not served."""
    reply = error_reply(error, resource="", request_id=request_id, host_id="")
    title = f"{reply.status} {HTTPStatus(reply.status).phrase}"
    content = _error_list(error, RequestId=request_id)
    if document_error is not None:
        content += f"<h2>The error document could not be read</h2>\n{_error_list(document_error)}"
    page = (
        f'<!doctype html>\n<html lang="en">\n<head><title>{title}</title></head>\n'
        f"<body>\n<h1>{title}</h1>\n{content}</body>\n</html>\n"
    )
    row = error_code(error)
    headers = [
        *(header for header in reply.headers if header[0] != b"Content-Type"),
        (b"Content-Type", b"text/html; charset=utf-8"),
        (b"Content-Security-Policy", b"default-src 'none'"),
        (b"x-amz-error-code", row.code.encode()),
        (b"x-amz-error-message", row.message.encode()),
    ]
    return Reply(reply.status, headers, page.encode(errors="replace"))


def _error_list(error: ObjstoreError, **more: str) -> str:
    row = error_code(error)
    items: dict[str, object] = {"Code": row.code, "Message": row.message}
    if not row.is_internal:
        items["Message"] = error.message or row.message
        for detail, label in (("bucket_name", "BucketName"), ("key", "Key"), ("method", "Method")):
            if detail in error.detail:
                items[label] = error.detail[detail]
    lines = (
        f"<li>{name}: {html.escape(str(text))}</li>\n" for name, text in (items | more).items()
    )
    return f"<ul>\n{''.join(lines)}</ul>\n"
