"""A blocking LDAP client on the library ldap3, which no other module uses. It binds and searches, and follows no referral."""

from __future__ import annotations

import re
import ssl
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, Final, NamedTuple

from objstore.outbound.errors import OutboundError
from objstore.runtime.lazy_imports import load

__all__ = ["LIMIT_EXCEEDED", "LdapConnection", "LdapEntry", "escape_filter_value", "is_filter"]

TIMEOUT_S: Final = 5
"""For connecting, and for each read from the server."""
_SEARCH_TIMEOUT_S: Final = 30
"""Active Directory can take many seconds to resolve nested groups."""
_LDAPS_PORTS: Final = (636, 3269)
LIMIT_EXCEEDED: Final = "LimitExceeded"
"""The `code` of an `OutboundError` for the server's time, size and administrative limits."""
_LIMITS: Final = (3, 4, 11)
_SIZE_LIMIT_EXCEEDED: Final = 4
_OTHER_DOMAIN: Final = re.compile(r"[^/]*//[^/]*/(?:cn=configuration,)?dc=", re.IGNORECASE)
"""A referral to another domain or partition. Active Directory adds some to every search from the root of a domain."""
_NO_SUCH_OBJECT: Final = 32
_REJECTIONS: Final = frozenset({19, 32, 48, 49, 50, 53})
"""The result codes with which servers reject a wrong password, or a locked or disabled account."""
_TEMPORARY: Final = frozenset({51, 52, 80})
"""busy, unavailable and other."""


class LdapEntry(NamedTuple):
    """A search result."""

    dn: str
    """In the server's spelling."""
    attributes: Mapping[str, Sequence[bytes]]
    """By lower-case name."""

    def texts(self, name: str) -> list[str]:
        return [value.decode(errors="replace") for value in self.attributes.get(name.lower(), ())]


@cache
def _ldap3() -> Any:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # for its use of pyasn1
        return load("ldap3")


def escape_filter_value(value: str) -> str:
    """Escape every byte but letters and digits (RFC 4515), so that a value cannot change its filter."""
    return "".join(
        chr(byte) if bytes([byte]).isalnum() else f"\\{byte:02x}" for byte in value.encode()
    )


def is_filter(text: str) -> bool:
    ldap3 = _ldap3()
    try:
        ldap3.operation.search.parse_filter(text, None, False, False, None, False)
    except (ldap3.core.exceptions.LDAPException, AttributeError):
        return False
    return True


class LdapConnection:
    """One connection. Its methods raise `OutboundError`, which is `retryable` if another server might succeed."""

    def __init__(self, host: str, port: int, tls: str, context: ssl.SSLContext) -> None:
        """`tls` is `ldaps`, `starttls` or `none`."""
        ldap3 = _ldap3()
        self.server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self._host, self._tls, self._context = host, tls, context
        self._tls_problem = ""
        is_mismatched = tls != "ldaps" and port in _LDAPS_PORTS
        self._advice = f"; port {port} is usually for LDAPS, so check ldap_tls" * is_mismatched
        wrapper = ldap3.Tls()
        wrapper.wrap_socket = self._wrap  # ldap3 takes no context, and matches host names itself.
        server = ldap3.Server(
            host, port, tls == "ldaps", tls=wrapper, get_info=ldap3.NONE, connect_timeout=TIMEOUT_S
        )
        self._connection = ldap3.Connection(
            server,
            auto_referrals=False,
            auto_range=False,
            auto_escape=False,
            check_names=False,
            read_only=True,
            receive_timeout=TIMEOUT_S,
        )

    def open(self) -> None:
        with self._translating():
            self._connection.open(read_server_info=False)
            if self._tls == "starttls" and not self._connection.start_tls(read_server_info=False):
                raise OutboundError(f"{self.server} did not start TLS", retryable=True)

    def close(self) -> None:
        with suppress(OutboundError), self._translating():
            self._connection.unbind()
        if self._connection.socket is not None:
            self._connection.socket.close()

    def bind(self, dn: str, password: str) -> bool:
        """Authenticate, and return whether the server accepts the password. Without a password, the bind is anonymous."""
        ldap3, connection = _ldap3(), self._connection
        connection.authentication = ldap3.SIMPLE if password else ldap3.ANONYMOUS
        # ldap3 would apply SASLprep to a text, which changes some passwords.
        connection.user, connection.password = (dn, password.encode()) if password else (None, None)
        with self._translating():
            is_bound = bool(connection.bind(read_server_info=False))
        connection.password = None
        if not is_bound and connection.result["result"] not in _REJECTIONS:
            raise self._failure("the bind")
        return is_bound

    def search(
        self, base: str, query: str, attributes: Sequence[str] = (), *, is_whole: bool = False
    ) -> list[LdapEntry]:
        """Return all matching entries below a base. A missing base and a truncated result are errors.

        With `is_whole`, so is a referral to a part of the same domain.
        """
        entries = self._search(base, query, _ldap3().SUBTREE, attributes)
        if entries is None:
            cause = f"{self.server} has no entry {base}, or the lookup account may not read it"
            raise OutboundError(cause, retryable=True)
        for url in (url for one in self._connection.response for url in one.get("uri") or ()):
            if is_whole and not _OTHER_DOMAIN.match(url):
                cause = f"{self.server} refers a part of {base} to {url[:200]!a}; choose base DNs without referrals"
                raise OutboundError(cause, retryable=False)
        return entries

    def read(
        self, dn: str, attributes: Sequence[str] = (), query: str = "(objectClass=*)"
    ) -> LdapEntry | None:
        """Return the entry with a DN if it matches the filter, or None."""
        entries = self._search(dn, query, _ldap3().BASE, attributes)
        return entries[0] if entries else None

    def _search(
        self, base: str, query: str, scope: str, attributes: Sequence[str]
    ) -> list[LdapEntry] | None:
        connection = self._connection
        with self._translating():
            connection.socket.settimeout(_SEARCH_TIMEOUT_S)
            connection.search(base, query, scope, _ldap3().DEREF_NEVER, list(attributes))
        if connection.result["result"] == _NO_SUCH_OBJECT:
            return None
        if connection.result["result"]:
            raise self._failure(f"the search in {base}")
        return [
            LdapEntry(one["dn"], {k.lower(): v or () for k, v in one["raw_attributes"].items()})
            for one in connection.response
            if one["type"] == "searchResEntry"
        ]

    def _failure(self, operation: str) -> OutboundError:
        result = self._connection.result
        detail = f" ({result['message'][:200]!a})" if result["message"] else ""
        cause = f"{self.server} rejected {operation}: {result['description']}{detail}"
        if result["result"] == _SIZE_LIMIT_EXCEEDED:
            cause += "; narrow the filter, or raise the server's size limit for the lookup account"
        code = LIMIT_EXCEEDED if result["result"] in _LIMITS else ""
        return OutboundError(cause, retryable=result["result"] in _TEMPORARY, code=code)

    def _wrap(self, connection: Any, **_: object) -> None:
        try:
            connection.socket = self._context.wrap_socket(
                connection.socket, server_hostname=self._host
            )
        except ssl.SSLCertVerificationError as error:
            self._tls_problem = (
                f"the TLS certificate of {self.server} is not trusted ({error.verify_message}); "
                "set ldap_ca_file, and use a host name that the certificate lists"
            )
            raise
        except OSError as error:
            self._tls_problem = f"the TLS handshake with {self.server} failed ({error}); check ldap_tls and the port"
            raise

    @contextmanager
    def _translating(self) -> Iterator[None]:
        try:
            yield
        except OutboundError:
            raise
        except Exception as error:  # ldap3 raises errors of any type for a malformed response
            cause = (
                self._tls_problem
                or f"the connection to {self.server} failed: {error}{self._advice}"
            )
            raise OutboundError(cause, retryable=True) from error
