"""OIDC claims as condition keys (`<issuer>:<claim>`) and as session tags.

A claim is never dropped silently. One that is ambiguous, too large for a session token, or incomplete by the token's own word,
is listed as *unknown*: a Deny that needs it applies, and an Allow that needs it does not (`objstore.policy.statement`).
"""

from __future__ import annotations

import base64
import re
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from objstore.iam.errors import PackedPolicyTooLarge
from objstore.model.objects import Tags
from objstore.policy.condition_keys import JWT_KEYS

__all__ = [
    "Claims",
    "SessionTags",
    "incomplete_claims",
    "is_reserved_issuer",
    "minio_claims",
    "names_in",
    "read_claims",
    "read_tags",
]

_PACKED_CHARACTERS_MAX: Final = 1400
"""Leaves a session token small enough for the console's cookie."""
_OMITTED_MAX: Final = 32
_NEVER_OMITTED: Final = frozenset({"iss", "sub", "aud"})
_RESERVED: Final = frozenset({"iss", "sub", "aud", "oaud", "azp"})
"""Keys that only the standard claim of exactly that name can fill."""
_LIKE_PORT: Final = re.compile(r"[0-9]+[:/]")
"""Issuer `host` with a claim `8443:sub` would write the key of issuer `host:8443`."""
_SERVICES: Final = frozenset({"aws", "iam", "jwt", "objstore", "s3", "sts"})
_TAGS: Final = "https://aws.amazon.com/tags"
_FLAT_TAG: Final = f"{_TAGS}/principal_tags/"


class Claims(msgspec.Struct, frozen=True, array_like=True):
    """The claims of a token by lower-case name. Nested claims are named by their path: `kubernetes.io/namespace`."""

    values: dict[str, tuple[str, ...]]
    unknown: tuple[str, ...] = ()
    """Names, each including the paths below it, that may have a value although `values` has none."""

    def packed(self) -> str:
        """Return the form for a session token, omitting the largest claims if necessary. Raises `PackedPolicyTooLarge`."""
        sizes: Counter[str] = Counter()
        for name, values in self.values.items():
            if name not in _NEVER_OMITTED:
                sizes[_group_of(name)] += len(name) + sum(len(value) + 3 for value in values)
        largest = [group for group, _ in sizes.most_common(_OMITTED_MAX)]
        for count in range(len(largest) + 1):
            omitted = largest[:count]
            kept = {
                name: values
                for name, values in self.values.items()
                if name in _NEVER_OMITTED or _group_of(name) not in omitted
            }
            encoded = msgspec.json.encode(Claims(kept, (*self.unknown, *omitted)))
            text = base64.b64encode(zlib.compress(encoded)).decode()
            if len(text) <= _PACKED_CHARACTERS_MAX:
                return text
        raise PackedPolicyTooLarge(
            f"The {len(self.values)} claims of the token do not fit into a session token. Configure the issuer to send fewer."
        )

    @staticmethod
    @lru_cache(maxsize=256)
    def unpacked(text: str) -> Claims:
        """Read the result of `packed`."""
        return msgspec.json.decode(zlib.decompress(base64.b64decode(text)), type=Claims)


def _group_of(name: str) -> str:
    """Return what is omitted together with a claim: its top-level object, unless its name is a URL."""
    return name if "://" in name else name.partition("/")[0]


def is_reserved_issuer(name: str) -> bool:
    """Return whether an issuer's claims would be named like the server's own condition keys."""
    return name.lower() in _SERVICES


def incomplete_claims(token: Mapping[str, Any]) -> set[str]:
    """Return the lowercase names of the claims that the issuer has left out, or has sent only in part.

    `_claim_names` lists those that another source has (OpenID Connect Core, section 5.6.2). Microsoft Entra ID uses it, or
    `hasgroups`, for a user with too many groups.
    """
    elsewhere = token.get("_claim_names")
    names = (
        {str(name).lower() for name in elsewhere} if isinstance(elsewhere, dict | list) else set()
    )
    if str(token.get("hasgroups")).lower() == "true":
        names.add("groups")
    return names - _RESERVED


def _without(values: dict[str, tuple[str, ...]], names: set[str]) -> dict[str, tuple[str, ...]]:
    prefixes = tuple(f"{name}/" for name in names)
    return {name: texts for name, texts in values.items() if not f"{name}/".startswith(prefixes)}


def read_claims(token: Mapping[str, Any], client_id: str) -> Claims:
    """Return the claims of a verified token that matched a client ID.

    As on AWS, `aud` is that client ID and `oaud` is the token's own `aud`. `app_id` is Ceph's name for `oaud`.
    """
    found: dict[str, list[str]] = {}
    paths: dict[str, tuple[str, ...]] = {}
    ambiguous: set[str] = set()
    for path, value in _leaves(token):
        name = "/".join(path).lower()
        is_impostor = name in _RESERVED and (path != (name,) or name == "oaud")
        if is_impostor or _LIKE_PORT.match(name):
            continue
        if paths.setdefault(name, path) != path:
            ambiguous.add(name)
        found.setdefault(name, []).append(value)
    values = {name: tuple(texts) for name, texts in found.items() if name not in ambiguous}
    if "aud" in values:
        values["oaud"] = values["aud"]
        if "app_id" not in found:
            values["app_id"] = values["aud"]
    incomplete = incomplete_claims(token)
    values = _without(values, incomplete) | {"aud": (client_id,)}
    return Claims(values, tuple(sorted(ambiguous | incomplete)))


def minio_claims(token: Mapping[str, Any]) -> Claims:
    """Return the claims that MinIO's `jwt:` keys read: strings, and the list of groups.

    An empty one is unknown, or `home/${jwt:email}*` would match every home.
    """
    values: dict[str, tuple[str, ...]] = {}
    unknown = set()
    for name, value in token.items():
        if f"jwt:{name.lower()}" in JWT_KEYS and isinstance(value, str):
            if value and name.islower():
                values[name] = (value,)
            else:
                unknown.add(name.lower())
    if isinstance(groups := token.get("groups"), list):
        values["groups"] = tuple(one for one in groups if isinstance(one, str))
    incomplete = incomplete_claims(token)
    return Claims(_without(values, incomplete), tuple(sorted(unknown | incomplete)))


def names_in(claim: object) -> list[str]:
    """Return the names in a comma-separated string, or in a list of such strings."""
    texts = claim if isinstance(claim, list) else [claim]
    return [name.strip() for text in texts if isinstance(text, str) for name in text.split(",")]


def _leaves(token: Mapping[str, Any]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield each string, number and boolean with the member names that lead to it. List items share the list's path."""
    pending: list[tuple[tuple[str, ...], Any]] = [((), token)]
    while pending:
        path, value = pending.pop()
        if isinstance(value, dict):
            pending += [((*path, name), inner) for name, inner in reversed(value.items())]
        elif isinstance(value, list):
            pending += [(path, inner) for inner in reversed(value)]
        elif isinstance(value, str):
            yield path, value
        elif isinstance(value, bool):
            yield path, "true" if value else "false"
        elif value is not None:
            yield path, format(Decimal(repr(value)), "f").removesuffix(".0")


class SessionTags(NamedTuple):
    """The session tags that a token asks for."""

    tags: Tags
    transitive_keys: list[str]


class _TagsClaim(msgspec.Struct):
    principal_tags: dict[str, Any] = {}
    transitive_tag_keys: list[str] = []


def read_tags(token: Mapping[str, Any]) -> SessionTags:
    """Return the tags of a token, in AWS's nested and flattened formats. Raises `ValueError` for malformed ones."""
    if any(name.startswith(_TAGS) for name in incomplete_claims(token)):
        raise ValueError("the token marks them as incomplete, so a Deny on a tag could be missed")
    nested = msgspec.convert(token.get(_TAGS, {}), _TagsClaim)
    flat = [
        (name.removeprefix(_FLAT_TAG), value)
        for name, value in token.items()
        if name.startswith(_FLAT_TAG)
    ]
    tags = []
    for key, given in (*nested.principal_tags.items(), *flat):
        match given:
            case str(value) | [str(value)]:
                tags.append((key, value))
            case _:
                raise ValueError(f"the tag {key[:128]!r} must have exactly one string as its value")
    flat_keys = msgspec.convert(token.get(f"{_TAGS}/transitive_tag_keys", []), list[str])
    return SessionTags(tuple(tags), nested.transitive_tag_keys + flat_keys)
