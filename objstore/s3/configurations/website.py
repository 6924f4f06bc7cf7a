"""The website configuration of a bucket: its XML form and validation."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.buckets.website import (
    WEBSITE_CODEC,
    Redirect,
    RoutingRule,
    WebsiteConfiguration,
)
from objstore.model.errors import (
    BadRequestError,
    InvalidArgument,
    MalformedXml,
    NoSuchWebsiteConfiguration,
)
from objstore.model.limits import KEY_BYTES_MAX
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, nested, optional_tags

__all__ = ["WEBSITE"]

_RULES_MAX: Final = 50
_STATUS: Final = re.compile(r"[0-9]{3}", re.ASCII)
_REDIRECT_STATUSES: Final = (301, 302, 303, 304, 305, 307, 308)
_ERROR_STATUSES: Final = range(400, 600)
_HOST: Final = re.compile(r"(?!/)[!-~]{1,1024}", re.ASCII)
"""As on S3, a port and a path may follow the name. The value goes into a header unescaped."""
_REDIRECT_PARTS: Final = (
    *("HostName", "Protocol", "HttpRedirectCode"),
    *("ReplaceKeyPrefixWith", "ReplaceKeyWith"),
)


def _parse(root: Element) -> WebsiteConfiguration:
    root.only(("RedirectAllRequestsTo", "IndexDocument", "ErrorDocument", "RoutingRules"))
    if (target := root.child("RedirectAllRequestsTo")) is not None:
        if len(root.children) > 1:
            raise invalid_argument(
                "RedirectAllRequestsTo cannot be provided in conjunction with other Routing Rules.",
                name="RedirectAllRequestsTo",
                value="not null",
            )
        target.only(("HostName", "Protocol"))
        required(target.text_of("HostName"))
        return WebsiteConfiguration(redirect_all=_parse_redirect(target))
    return WebsiteConfiguration(
        _parse_index(root.child("IndexDocument")),
        _parse_error_key(root.child("ErrorDocument")),
        _parse_rules(root.child("RoutingRules")),
    )


def _parse_index(element: Element | None) -> str:
    if element is None:
        raise invalid_argument(
            "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty",
            name="IndexDocument",
            value="null",
        )
    element.only(("Suffix",))
    suffix = _key(element, "Suffix") or ""
    if not suffix or "/" in suffix:
        raise invalid_argument(
            "The IndexDocument Suffix is not well formed", name="IndexDocument", value=suffix
        )
    return suffix


def _parse_error_key(element: Element | None) -> str | None:
    if element is None:
        return None
    element.only(("Key",))
    if not (key := _key(element, "Key")):
        raise InvalidArgument(
            "The ErrorDocument Key is not well formed", argument_name="ErrorDocument"
        )
    return key


def _parse_rules(element: Element | None) -> tuple[RoutingRule, ...]:
    if element is None:
        return ()
    element.only(("RoutingRule",))
    if not element.children:
        raise MalformedXml
    if (count := len(element.children)) > _RULES_MAX:
        raise BadRequestError(
            f"{count} routing rules provided, the number of routing rules in a website "
            f"configuration is limited to {_RULES_MAX}."
        )
    return tuple(map(_parse_rule, element.children))


def _parse_rule(element: Element) -> RoutingRule:
    element.only(("Condition", "Redirect"))
    redirect = _parse_redirect(required(element.child("Redirect")))
    condition = element.child("Condition")
    if condition is None:
        return RoutingRule(redirect)
    condition.only(("KeyPrefixEquals", "HttpErrorCodeReturnedEquals"))
    if not condition.children:
        raise BadRequestError(
            "Condition cannot be empty. To redirect all requests without a condition, the "
            "condition element shouldn't be present."
        )
    status = _status(condition, "HttpErrorCodeReturnedEquals")
    if status is not None and status not in _ERROR_STATUSES:
        raise BadRequestError(
            f"The provided HTTP error code ({status}) is not valid. Valid codes are 4XX or 5XX."
        )
    return RoutingRule(redirect, _key(condition, "KeyPrefixEquals"), status)


def _parse_redirect(element: Element) -> Redirect:
    element.only(_REDIRECT_PARTS)
    if not element.children:
        raise BadRequestError(f"Redirect must contain one of {', '.join(_REDIRECT_PARTS)}.")
    redirect = Redirect(
        element.text_of("HostName"),
        element.text_of("Protocol"),
        _status(element, "HttpRedirectCode"),
        _key(element, "ReplaceKeyPrefixWith"),
        _key(element, "ReplaceKeyWith"),
    )
    if redirect.protocol not in {None, "http", "https"}:
        raise BadRequestError(
            "Invalid protocol, protocol can be http or https. If not defined the protocol will be "
            "selected automatically."
        )
    host = redirect.host
    if host is not None and (_HOST.fullmatch(host) is None or "://" in host):
        raise BadRequestError(
            "HostName must be an ASCII host name such as example.com, without a protocol or spaces."
        )
    if redirect.status is not None and redirect.status not in _REDIRECT_STATUSES:
        raise BadRequestError(
            f"The provided HTTP redirect code ({redirect.status}) is not valid. Valid codes are "
            "3XX except 300."
        )
    if redirect.key is not None and redirect.key_prefix is not None:
        raise BadRequestError("You can only define ReplaceKeyPrefix or ReplaceKey but not both.")
    return redirect


def _status(element: Element, name: str) -> int | None:
    text = element.text_of(name)
    if text is not None and _STATUS.fullmatch(text.strip()) is None:
        raise BadRequestError(f"{name} must be an HTTP status code of three digits.")
    return None if text is None else int(text)


def _key(element: Element, name: str) -> str | None:
    text = element.text_of(name)
    if text is not None and len(text.encode()) > KEY_BYTES_MAX:
        raise InvalidArgument(
            f"{name} must not be longer than {KEY_BYTES_MAX} bytes.", argument_name=name
        )
    return text


def _render(website: WebsiteConfiguration) -> str:
    if website.redirect_all is not None:
        return _render_redirect("RedirectAllRequestsTo", website.redirect_all)
    rules = "".join(map(_render_rule, website.rules))
    return (
        _group("IndexDocument", Suffix=website.index_suffix)
        + _group("ErrorDocument", Key=website.error_key)
        + nested("RoutingRules", rules)
    )


def _render_rule(rule: RoutingRule) -> str:
    condition = _group(
        "Condition", HttpErrorCodeReturnedEquals=rule.error_status, KeyPrefixEquals=rule.key_prefix
    )
    return f"<RoutingRule>{condition}{_render_redirect('Redirect', rule.redirect)}</RoutingRule>"


def _render_redirect(name: str, redirect: Redirect) -> str:
    return _group(
        name,
        HostName=redirect.host,
        HttpRedirectCode=redirect.status,
        Protocol=redirect.protocol,
        ReplaceKeyPrefixWith=redirect.key_prefix,
        ReplaceKeyWith=redirect.key,
    )


def _group(name: str, **children: str | int | None) -> str:
    """Return an element with the children that are set, or nothing if none is."""
    return nested(name, optional_tags(**children))


WEBSITE: Final = ConfigurationKind(
    subresource="website",
    root="WebsiteConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchWebsiteConfiguration,
    codec=WEBSITE_CODEC,
)
