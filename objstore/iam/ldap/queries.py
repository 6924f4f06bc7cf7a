"""The queries to an LDAP directory, with failover between its servers. All of them block."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import chain
from typing import Final, NamedTuple, TypeVar

from objstore.config.ldap import base_dns, server_address, tls_context
from objstore.config.settings import LdapSettings
from objstore.iam.ldap.filters import filled, folded, ignoring_case, name_terms
from objstore.model.distinguished_names import dn_key, is_below, normalized_dn, readable_dn
from objstore.model.instant import Clock
from objstore.outbound.errors import OutboundError
from objstore.outbound.ldap import LIMIT_EXCEEDED, LdapConnection, LdapEntry

__all__ = ["DirectoryUser", "LdapQueries", "LdapServers", "UnknownGroups", "is_user_name"]

T = TypeVar("T")

_NAME_CHARACTERS_MAX: Final = 256
_FILTER_CHARACTERS: Final = frozenset("*()\\")
_NAMES_MAX: Final = 100
_UNIQUE_IDS: Final = ("objectguid", "nsuniqueid", "entryuuid")
"""By preference. 389 Directory Server always has `nsUniqueId`, and can add `entryUUID` to existing entries."""
_STATUS: Final = ("userAccountControl", "accountExpires", "nsAccountLock", "pwdAccountLockedTime")
_ACCOUNT_DISABLED: Final = 2
_WINDOWS_EPOCH_MS: Final = -11_644_473_600_000
_LOCKED_BY_ADMINISTRATOR: Final = "000001010000Z"


class DirectoryUser(NamedTuple):
    """What the directory says about a user. The fields are those of `LdapIdentity`."""

    dn: str
    username: str
    login: str
    unique_id: str
    groups: tuple[str, ...]
    deny_only_groups: tuple[str, ...]
    other_names: tuple[str, ...]


class UnknownGroups(OutboundError):
    """The entry exists, but its groups cannot all be determined. The user gets no access, because a Deny may be missing."""

    def __init__(self, cause: str) -> None:
        super().__init__(cause, retryable=False)


def is_user_name(name: str) -> bool:
    is_plain = name.isprintable() and _FILTER_CHARACTERS.isdisjoint(name)
    return is_plain and bool(name.strip()) and len(name) <= _NAME_CHARACTERS_MAX


class LdapServers:
    """Connects to the server that last worked, and otherwise to the others in their order."""

    def __init__(self, settings: LdapSettings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._context = tls_context(settings)
        self._preferred = settings.ldap_servers[0]

    def queries(self, server: str) -> LdapQueries:
        """Return the queries for one server, not yet connected."""
        tls = self._settings.ldap_tls
        connection = LdapConnection(*server_address(server, tls), tls, self._context)
        return LdapQueries(connection, self._settings, self._clock)

    def run(self, work: Callable[[LdapQueries], T]) -> T:
        """Run queries as the lookup account. Raises `OutboundError`, which is `retryable` if no server is usable."""
        causes = []
        for server in dict.fromkeys((self._preferred, *self._settings.ldap_servers)):
            try:
                with closing(self.queries(server)) as queries:
                    queries.connect()
                    queries.bind_lookup_account()
                    result = work(queries)
            except OutboundError as error:
                if not error.retryable:
                    raise
                causes.append(str(error))
            else:
                self._preferred = server
                return result
        raise OutboundError("; ".join(causes), retryable=True)


class LdapQueries:
    """The queries on one connection. They raise `OutboundError` unless the server gives a complete response."""

    def __init__(self, connection: LdapConnection, settings: LdapSettings, clock: Clock) -> None:
        self._connection = connection
        self._settings = settings
        self._clock = clock
        self._terms = name_terms(settings.ldap_user_filter)
        self._naming = tuple(dict.fromkeys(t.attribute for t in self._terms if t.attribute))
        self._groups_list_names = "%s" in settings.ldap_group_filter

    def connect(self) -> None:
        self._connection.open()

    def close(self) -> None:
        self._connection.close()

    def bind_lookup_account(self) -> None:
        settings, connection = self._settings, self._connection
        if not connection.bind(settings.ldap_bind_dn, settings.ldap_bind_password.reveal()):
            cause = f"{connection.server} rejected the lookup account; check ldap_bind_dn and ldap_bind_password"
            raise OutboundError(cause, retryable=True)

    def check_bases(self) -> None:
        settings = self._settings
        for base in base_dns(f"{settings.ldap_user_base_dn};{settings.ldap_group_base_dn}"):
            if self._connection.read(base) is None:
                cause = f"the base DN {base} does not exist, or the lookup account may not read it"
                raise OutboundError(cause, retryable=True)

    def entries(self, login: str) -> list[LdapEntry]:
        """Return the entries that the user filter finds."""
        query = filled(self._settings.ldap_user_filter, login)
        attributes = (*self._naming, *_UNIQUE_IDS, *_STATUS)
        return self._search(self._settings.ldap_user_base_dn, query, attributes)

    def is_disabled(self, entry: LdapEntry) -> bool:
        """Return whether Active Directory, 389 Directory Server or OpenLDAP has disabled an account.

        A lockout after wrong passwords does not count, because anyone can cause it.
        """
        expires = _number(entry, "accountExpires")  # in units of 100 ns; 0 for never
        return (
            bool(_number(entry, "userAccountControl") & _ACCOUNT_DISABLED)
            or (expires > 0 and _WINDOWS_EPOCH_MS + expires // 10_000 <= self._clock.now())
            or "true" in map(str.lower, entry.texts("nsAccountLock"))
            or _LOCKED_BY_ADMINISTRATOR in entry.texts("pwdAccountLockedTime")
        )

    def accepts(self, entry: LdapEntry, password: str) -> bool:
        """Bind as a user, and then as the lookup account again."""
        # A bind with an empty password is anonymous, and would succeed.
        is_accepted = bool(password) and self._connection.bind(entry.dn, password)
        self.bind_lookup_account()
        return is_accepted

    def describe(self, entry: LdapEntry, login: str, *, is_sole: bool = True) -> DirectoryUser:
        """Find a user's name and groups, which depend only on the directory. Raises `UnknownGroups`.

        `login` has found the entry, and no other one if `is_sole`. Only the user's account names grant a group. Any other name
        or spelling may be another person's, but MinIO would apply the groups that list it, so those can deny.
        """
        try:
            names = self._names(entry)
            every = {name for values in names.values() for name in values}
            if self._groups_list_names:
                self._require_all_names(entry, every, login)
            own = self._account_names(entry, names, login if is_sole else "")
            username = own[0] if own else normalized_dn(entry.dn) if every else folded(login)
            groups = self._groups(entry, own or [username])
            possible = self._possible_groups(entry, every) if self._groups_list_names else groups
        except OutboundError as error:
            raise error if error.retryable else UnknownGroups(str(error)) from None
        ids = [value for name in _UNIQUE_IDS for value in entry.attributes.get(name, ())]
        return DirectoryUser(
            dn=normalized_dn(entry.dn),
            username=username,
            login=own[0] if own else login,
            unique_id=ids[0].hex() if ids else "",
            groups=tuple(sorted(groups)),
            deny_only_groups=tuple(sorted(possible - groups)),
            other_names=tuple(sorted(every - {username})),
        )

    def _names(self, entry: LdapEntry) -> dict[str, set[str]]:
        """Return an entry's sign-in names by attribute, in the order of `name_terms`."""
        names = {}
        for attribute in self._naming:
            values = entry.texts(attribute)
            if self._groups_list_names or not values:
                # A search of its own also gets aliases and subtypes, and tells a missing attribute from an unreadable one.
                found = self._connection.read(entry.dn, [attribute], f"({attribute}=*)")
                values = [v for key in found.attributes for v in found.texts(key)] if found else []
                if found and not values and (self._groups_list_names or len(self._naming) > 1):
                    raise UnknownGroups(f"the lookup account may not read {attribute}")
            terms = (term for term in self._terms if term.attribute == attribute)
            names[attribute] = {name for term in terms for name in term.names(values)}
        return names

    def _require_all_names(self, entry: LdapEntry, names: set[str], login: str) -> None:
        advice = "or use only %d in the group filter"
        if vague := [term.text for term in self._terms if not term.is_exact]:
            raise UnknownGroups(f"the names that {vague[0]} accepts are unknown; use =%s, {advice}")
        if len(names) > _NAMES_MAX:
            raise UnknownGroups(f"{entry.dn} has over {_NAMES_MAX} names; remove some, {advice}")
        if folded(login) not in map(folded, names):
            raise UnknownGroups(f"{entry.dn} has a name that cannot be read; allow that, {advice}")

    def _account_names(self, entry: LdapEntry, names: dict[str, set[str]], sole: str) -> list[str]:
        """Return the names in the first attribute by which the entry can be found. The user name comes first.

        A name does not count if another user has it in that or an earlier attribute. In the very first, the RDN breaks a tie.
        """
        settings, terms = self._settings, ""
        for attribute, values in names.items():
            terms += "".join(term.text for term in self._terms if term.attribute == attribute)
            template = f"(&{settings.ldap_user_filter.strip()}(|{terms}))"
            own: list[str] = []
            is_found = False
            for name in sorted(values, key=lambda name: (folded(name), name))[:_NAMES_MAX]:
                holders = [entry]
                if name != sole:
                    holders = self._search(settings.ldap_user_base_dn, filled(template, name), ())
                is_found |= any(one.dn == entry.dn for one in holders)
                rdn = folded(f"{attribute}={name}")
                named = [
                    one for one in holders if folded(readable_dn(one.dn)).startswith(f"{rdn},")
                ]
                holders = named if named and attribute == self._naming[0] else holders
                if [one.dn for one in holders] == [entry.dn]:
                    own.insert(0 if named else len(own), name)
            if is_found:
                return own
        return []

    def _groups(self, entry: LdapEntry, names: Iterable[str], template: str = "") -> set[str]:
        template = template or self._settings.ldap_group_filter
        queries = sorted({filled(template, name, entry.dn) for name in names})
        query = queries[0] if len(queries) == 1 else f"(|{''.join(queries)})"
        found = self._search(self._settings.ldap_group_base_dn, query, (), is_whole=True)
        return {normalized_dn(group.dn) for group in found}

    def _possible_groups(self, entry: LdapEntry, names: set[str]) -> set[str]:
        """Return the groups that list any spelling of any name."""
        template, names = self._settings.ldap_group_filter, names | set(map(folded, names))
        try:
            return self._groups(entry, names, f"(|{template.strip()}{ignoring_case(template)})")
        except OutboundError as error:
            if error.retryable or error.code == LIMIT_EXCEEDED:
                raise
            return self._groups(entry, names)  # The server has no extensible matching.

    def authenticate(self, login: str, password: str) -> DirectoryUser | str:
        """Return the user, or the cause of the rejection, which only the log may show."""
        entries = self.entries(login)
        if len(entries) != 1:
            # The same requests as for a wrong password, so that the response time reveals less.
            base = base_dns(self._settings.ldap_user_base_dn)[0]
            self.accepts(LdapEntry(f"cn={secrets.token_hex()},{base}", {}), secrets.token_hex())
            return "several entries match the name" if entries else "no entry matches the name"
        if not self.accepts(entries[0], password):
            return f"the directory rejected the password of {normalized_dn(entries[0].dn)}"
        if self.is_disabled(entries[0]):
            return f"{normalized_dn(entries[0].dn)} is disabled"
        return self.describe(entries[0], login)

    def find(self, login: str, dn: str = "") -> DirectoryUser | None:
        """Return the one enabled user with a name, and with this DN if one is given."""
        found = self.entries(login)
        entries = [one for one in found if not dn or dn_key(one.dn) == dn_key(dn)]
        if len(entries) != 1 or self.is_disabled(entries[0]):
            return None
        return self.describe(entries[0], login, is_sole=len(found) == 1)

    def find_dn(self, dn: str, *logins: str) -> DirectoryUser | None:
        """Return the enabled user with a DN. The user filter must find it, by one of `logins` or by a name in the entry."""
        names = chain(dict.fromkeys(logins), self.logins_of(dn))
        return next(filter(None, (self.find(name, dn) for name in names)), None)

    def logins_of(self, dn: str) -> Iterator[str]:
        is_known = self.spelling(dn, is_group=False) is not None
        if is_known and (entry := self._connection.read(dn, self._naming)):
            for names in self._names(entry).values():
                yield from sorted(names)[:_NAMES_MAX]

    def spelling(self, dn: str, *, is_group: bool) -> str | None:
        """Return the normal form of the server's spelling of a DN; None unless it exists below a base DN."""
        settings = self._settings
        bases = base_dns(settings.ldap_group_base_dn if is_group else settings.ldap_user_base_dn)
        if not any(is_below(dn, base) for base in bases):
            return None
        entry = self._connection.read(dn)
        return None if entry is None else normalized_dn(entry.dn)

    def _search(
        self, bases: str, query: str, attributes: tuple[str, ...], *, is_whole: bool = False
    ) -> list[LdapEntry]:
        """Search below each base. An entry below two of them counts once."""
        found = [
            entry
            for base in base_dns(bases)
            for entry in self._connection.search(base, query, attributes, is_whole=is_whole)
        ]
        try:
            return list({dn_key(entry.dn): entry for entry in found}.values())
        except ValueError as error:
            raise OutboundError(f"{self._connection.server}: {error}", retryable=False) from error


def _number(entry: LdapEntry, attribute: str) -> int:
    return next((int(text) for text in entry.texts(attribute) if text.isdecimal()), 0)
