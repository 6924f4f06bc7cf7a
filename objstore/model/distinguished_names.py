"""LDAP distinguished names (RFC 4514): parsing, and the normal form in which objstore stores and compares them.

The normal form is the one that MinIO gives to policies: attribute types in lower case, no spaces around separators, and
printable ASCII only. Values keep their case. An LDAP server always gets its own spelling of a DN, never the normal form.
"""

from __future__ import annotations

import re
from typing import Final

__all__ = ["dn_key", "is_below", "is_dn", "normalized_dn", "readable_dn"]

_CHARACTERS_MAX: Final = 2048
_PAIR: Final = re.compile(
    r" *([A-Za-z][A-Za-z0-9-]*|[0-9]+(?:\.[0-9]+)+) *= *+((?:\\.|[^\\,+])*+)([,+]|\Z)", re.DOTALL
)
_TOKEN: Final = re.compile(rb"\\([0-9A-Fa-f]{2})|\\(.)|( +\Z)", re.DOTALL)
_ESCAPED: Final = re.compile(r'(\A[ #]| \Z|["+,;<>\\])|[^ -~]')
_NON_ASCII: Final = re.compile(r"\\\\|((?:\\[89a-f][0-9a-f])+)")


def normalized_dn(text: str) -> str:
    """Return the normal form of a DN. Raises `ValueError`."""
    return ",".join(_components(text, folds_case=False))


def dn_key(text: str) -> str:
    """Return a text that is the same for all spellings of a DN. Raises `ValueError`."""
    return ",".join(_components(text, folds_case=True))


def readable_dn(text: str) -> str:
    """Return the normal form with printable non-ASCII characters unescaped, for display. Raises `ValueError`."""
    return _NON_ASCII.sub(_printable, normalized_dn(text))


def is_dn(text: str) -> bool:
    try:
        dn_key(text)
    except ValueError:
        return False
    return True


def is_below(dn: str, base: str) -> bool:
    """Return whether a DN is the base or one of its descendants. Raises `ValueError`."""
    suffix = _components(base, folds_case=True)
    return _components(dn, folds_case=True)[-len(suffix) :] == suffix


def _components(text: str, *, folds_case: bool) -> list[str]:
    components, pairs, position, separator = [], [], 0, ","
    while separator:
        found = _PAIR.match(text, position)
        if found is None:
            raise ValueError(f"{text[:200]!r} is not a DN such as ou=people,dc=example,dc=com")
        value = _TOKEN.sub(_unescaped, found[2].encode()).decode()
        value = _ESCAPED.sub(_escaped, value.lower() if folds_case else value)
        pairs.append(f"{found[1].lower()}={value}")
        position, separator = found.end(), found[3]
        if separator != "+":
            components.append("+".join(sorted(pairs)))
            pairs = []
    if len(",".join(components)) > _CHARACTERS_MAX:
        raise ValueError(f"a DN can have at most {_CHARACTERS_MAX} characters")
    return components


def _unescaped(found: re.Match[bytes]) -> bytes:
    return bytes.fromhex(found[1].decode()) if found[1] else found[2] or b""


def _printable(found: re.Match[str]) -> str:
    if not found[1]:
        return found[0]
    text = bytes.fromhex(found[1].replace("\\", "")).decode()
    return text if text.isprintable() else found[0]


def _escaped(found: re.Match[str]) -> str:
    return f"\\{found[1]}" if found[1] else "\\" + found[0].encode().hex("\\")
