"""The templates of the LDAP user and group filters: filling them, and finding the sign-in names that an entry holds."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from typing import Final, NamedTuple

from objstore.outbound.ldap import escape_filter_value

__all__ = ["NameTerm", "filled", "folded", "ignoring_case", "name_terms"]

_TERM: Final = re.compile(r"\(\s*([\w.;-]*)([^()=]*)=([^()]*%s[^()]*)\)")
_EQUALITY: Final = re.compile(r"\s*|:(?!dn:)[\w.-]*:?", re.IGNORECASE)
_ESCAPE: Final = re.compile(rb"\\([0-9A-Fa-f]{2})")
_TRUSTED_FIRST: Final = ("samaccountname", "uid", "userid", "userprincipalname", "cn", "mail")


class NameTerm(NamedTuple):
    """A term of the user filter that compares an attribute with the sign-in name, such as `(mail=%s@example.com)`."""

    attribute: str
    text: str
    pattern: re.Pattern[str]
    is_exact: bool
    """False if the term also accepts names that cannot be listed, as `(uid=%s*)` and `(cn~=%s)` do."""

    def names(self, values: Iterable[str]) -> set[str]:
        found = (self.pattern.fullmatch(v) or self.pattern.fullmatch(folded(v)) for v in values)
        return {one["name"] for one in found if one}


def name_terms(template: str) -> list[NameTerm]:
    """Return the terms with `%s`. Their order does not depend on the filter: account names precede other attributes."""
    terms = []
    for term in _TERM.finditer(template):
        attribute, value = term[1].lower(), term[3].strip()
        first, *rest = (".*".join(map(_literal, part.split("*"))) for part in value.split("%s"))
        pattern = re.compile(f"(?is){first}(?P<name>.+?){'(?P=name)'.join(rest)}")
        is_open = "*%s" in value or "%s*" in value or not _EQUALITY.fullmatch(term[2])
        terms.append(NameTerm(attribute, term[0], pattern, bool(attribute) and not is_open))
    return sorted(terms, key=lambda t: ((*_TRUSTED_FIRST, t.attribute).index(t.attribute), t[:2]))


def folded(name: str) -> str:
    """Return a name without the differences that LDAP servers ignore: case, Unicode form and extra spaces."""
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


def filled(template: str, name: str, dn: str = "") -> str:
    values = {"%s": name, "%d": dn}
    return re.sub(r"%[sd]", lambda found: escape_filter_value(values[found[0]]), template.strip())


def ignoring_case(template: str) -> str:
    """Return a filter whose terms ignore the case of `%s`, even in an attribute such as `memberUid` that does not."""

    def widen(term: re.Match[str]) -> str:
        if "*" in term[3] or not term[1]:
            return term[0]
        return f"(|({term[1]}:caseIgnoreMatch:={term[3]})({term[1]}:caseIgnoreIA5Match:={term[3]}))"

    return _TERM.sub(widen, template)


def _literal(text: str) -> str:
    data = _ESCAPE.sub(lambda found: bytes.fromhex(found[1].decode()), text.encode())
    return re.escape(data.decode(errors="replace"))
