"""The queries to an LDAP directory, with failover between its servers. All of them block."""

from __future__ import annotations

import re
import secrets
import unicodedata
from collections.abc import Callable
from contextlib import closing
from typing import Final, NamedTuple, TypeVar

from objstore.config.ldap import base_dns, server_address, tls_context
from objstore.config.settings import LdapSettings
from objstore.model.distinguished_names import dn_key, is_below, normalized_dn
from objstore.model.instant import Clock
from objstore.outbound.errors import OutboundError
from objstore.outbound.ldap import LdapConnection, LdapEntry, escape_filter_value

__all__ = ["DirectoryUser", "LdapQueries", "LdapServers", "folded", "is_user_name"]

T = TypeVar("T")

_NAME_CHARACTERS_MAX: Final = 256
_FILTER_CHARACTERS: Final = frozenset("*()\\")
_NAMING_ATTRIBUTE: Final = re.compile(r"\(\s*([A-Za-z][A-Za-z0-9-]*)\s*=\s*%s([^()*\\%]*?)\s*\)")
"""An attribute that holds the user name, and what follows the name in it, as in `(userPrincipalName=%s@example.com)`."""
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


def is_user_name(name: str) -> bool:
    is_plain = name.isprintable() and _FILTER_CHARACTERS.isdisjoint(name)
    return is_plain and bool(name.strip()) and len(name) <= _NAME_CHARACTERS_MAX


def folded(name: str) -> str:
    """Return a name without the differences that LDAP servers ignore: case, Unicode form and extra spaces."""
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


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
        naming = _NAMING_ATTRIBUTE.search(settings.ldap_user_filter)
        self._naming = (naming[1],) if naming else ()
        self._suffix = re.compile(re.escape(naming[2] if naming else "") + r"\Z", re.IGNORECASE)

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
        query = _filled(self._settings.ldap_user_filter, login, "")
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

    def describe(self, entry: LdapEntry, login: str) -> DirectoryUser:
        """Find a user's groups. The name is the directory's, so that another spelling cannot evade a policy or a group."""
        names = self._names(entry)
        same = [name for name in names if folded(name) == folded(login)]
        username = next(iter(same or sorted(names)), folded(login))
        query = _filled(self._settings.ldap_group_filter, username, entry.dn)
        groups = self._search(self._settings.ldap_group_base_dn, query, ())
        ids = [value for name in _UNIQUE_IDS for value in entry.attributes.get(name, ())]
        return DirectoryUser(
            dn=normalized_dn(entry.dn),
            username=username,
            login=username if same else login,
            unique_id=ids[0].hex() if ids else "",
            groups=tuple(sorted(normalized_dn(group.dn) for group in groups)),
        )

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
        entries = [one for one in self.entries(login) if not dn or dn_key(one.dn) == dn_key(dn)]
        if len(entries) != 1 or self.is_disabled(entries[0]):
            return None
        return self.describe(entries[0], login)

    def login_of(self, dn: str) -> str:
        """Return the user name in an entry; empty if the entry is missing, or the filter names no attribute."""
        is_known = self.spelling(dn, is_group=False) is not None
        entry = self._connection.read(dn, self._naming) if is_known else None
        return min(self._names(entry), default="") if entry else ""

    def _names(self, entry: LdapEntry) -> list[str]:
        values = [value for attribute in self._naming for value in entry.texts(attribute)]
        return [value[: found.start()] for value in values if (found := self._suffix.search(value))]

    def spelling(self, dn: str, *, is_group: bool) -> str | None:
        """Return the normal form of the server's spelling of a DN; None unless it exists below a base DN."""
        settings = self._settings
        bases = base_dns(settings.ldap_group_base_dn if is_group else settings.ldap_user_base_dn)
        if not any(is_below(dn, base) for base in bases):
            return None
        entry = self._connection.read(dn)
        return None if entry is None else normalized_dn(entry.dn)

    def _search(self, bases: str, query: str, attributes: tuple[str, ...]) -> list[LdapEntry]:
        """Search below each base. An entry below two of them counts once."""
        found = [
            entry
            for base in base_dns(bases)
            for entry in self._connection.search(base, query, attributes)
        ]
        try:
            return list({dn_key(entry.dn): entry for entry in found}.values())
        except ValueError as error:
            raise OutboundError(f"{self._connection.server}: {error}", retryable=False) from error


def _filled(template: str, name: str, dn: str) -> str:
    values = {"%s": name, "%d": dn}
    return re.sub(r"%[sd]", lambda found: escape_filter_value(values[found[0]]), template)


def _number(entry: LdapEntry, attribute: str) -> int:
    return next((int(text) for text in entry.texts(attribute) if text.isdecimal()), 0)
