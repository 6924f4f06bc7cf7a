"""The CORS configuration of a bucket (s3 rule 6.5.1)."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from objstore.model.buckets.cors import CORS_CODEC, CorsConfiguration, CorsRule
from objstore.model.errors import BadRequestError, MalformedXml, NoSuchCorsConfiguration
from objstore.model.limits import CORS_RULES_MAX
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.syntax.xml import Element, optional_tags, tag

__all__ = ["CORS"]

_METHODS: Final = frozenset({"GET", "PUT", "POST", "DELETE", "HEAD"})
_PARTS: Final = frozenset(
    {"ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"}
)
_HEADER_NAME: Final = re.compile(r"[!#$%&'+.^_`|~0-9A-Za-z-]+", re.ASCII)
_SECONDS: Final = re.compile(r"[0-9]{1,9}", re.ASCII)
_ID_LENGTH_MAX: Final = 255


def _parse(root: Element) -> CorsConfiguration:
    root.only(("CORSRule",))
    if not root.children:
        raise MalformedXml
    if len(root.children) > CORS_RULES_MAX:
        raise BadRequestError(
            f"The number of CORS rules should not exceed allowed limit of {CORS_RULES_MAX} rules."
        )
    return CorsConfiguration(tuple(_parse_rule(element) for element in root.children))


def _parse_rule(element: Element) -> CorsRule:
    element.only(_PARTS)
    rule = CorsRule(
        origins=_texts(element, "AllowedOrigin"),
        methods=_texts(element, "AllowedMethod"),
        headers=_texts(element, "AllowedHeader"),
        exposed=_texts(element, "ExposeHeader"),
        max_age_s=_max_age_s(element.text_of("MaxAgeSeconds")),
        rule_id=element.text_of("ID"),
    )
    if not rule.origins or not rule.methods:
        raise MalformedXml
    for method in rule.methods:
        if method not in _METHODS:
            raise BadRequestError(
                f"Found unsupported HTTP method in CORS config. Unsupported method is {method}"
            )
    _check_wildcards("AllowedOrigin", rule.origins)
    _check_wildcards("AllowedHeader", rule.headers)
    _check_exposed(rule.exposed)
    if len(rule.rule_id or "") > _ID_LENGTH_MAX:
        raise BadRequestError(f"ID length should not exceed allowed limit of {_ID_LENGTH_MAX}")
    return rule


def _texts(element: Element, name: str) -> tuple[str, ...]:
    return tuple(child.text for child in element.children_named(name))


def _max_age_s(text: str | None) -> int | None:
    if text is None:
        return None
    if _SECONDS.fullmatch(text.strip()) is None:
        raise MalformedXml
    return int(text)


def _check_wildcards(name: str, patterns: Iterable[str]) -> None:
    for pattern in patterns:
        if pattern.count("*") > 1:
            raise BadRequestError(f'{name} "{pattern}" can not have more than one wildcard.')


def _check_exposed(names: Iterable[str]) -> None:
    """Reject invalid header names, because responses carry them."""
    for name in names:
        if "*" in name:
            raise BadRequestError(
                f'ExposeHeader "{name}" contains wildcard. We currently do not support wildcard for '
                "ExposeHeader."
            )
        if _HEADER_NAME.fullmatch(name) is None:
            raise BadRequestError(f'ExposeHeader "{name}" contains invalid character.')


def _render(configuration: CorsConfiguration) -> str:
    return "".join([_render_rule(rule) for rule in configuration.rules])


def _render_rule(rule: CorsRule) -> str:
    inner = optional_tags(ID=rule.rule_id)
    inner += _tags("AllowedOrigin", rule.origins) + _tags("AllowedMethod", rule.methods)
    inner += _tags("AllowedHeader", rule.headers) + _tags("ExposeHeader", rule.exposed)
    inner += optional_tags(MaxAgeSeconds=rule.max_age_s)
    return f"<CORSRule>{inner}</CORSRule>"


def _tags(name: str, values: Iterable[str]) -> str:
    return "".join([tag(name, value) for value in values])


CORS: Final = ConfigurationKind(
    subresource="cors",
    root="CORSConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchCorsConfiguration,
    codec=CORS_CODEC,
    field="cors",
)
