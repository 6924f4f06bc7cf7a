"""OpenLDAP's `slapd` on the loopback interface, with a small company in it."""

from __future__ import annotations

import base64
import socket
import subprocess
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final, Self

from objstore.outbound.ldap import _ldap3
from objstore.testing.ports import free_port
from tests.kit.clients.certificates import make_certificates
from tests.kit.waiting import wait_until
from tests.needs import program, require

__all__ = ["GROUPS", "PEOPLE", "SIZE_LIMIT", "Slapd", "group_dn", "password_of", "user_dn"]

SUFFIX: Final = "dc=example,dc=com"
PEOPLE: Final = f"ou=People,{SUFFIX}"
GROUPS: Final = f"ou=groups,{SUFFIX}"
SIZE_LIMIT: Final = 20
_ADMIN: Final = f"cn=admin,{SUFFIX}"
_LOOKUP: Final = f"cn=lookup,{SUFFIX}"
_USERS: Final = ("alice", "bob", "carol", "dave", "erin", "jürgen", "twin")
_MEMBERS: Final = {
    "Staff": ("alice", "bob", "carol", "jürgen"),
    "contractors": ("bob",),
    r"Sales\2C EMEA": ("carol", "jürgen"),
}
_CONFIGURATION: Final = """
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile {tls.cert}
TLSCertificateKeyFile {tls.key}
# Like Active Directory, report success for a bind with a DN and no password.
allow bind_anon_dn
sizelimit {size_limit}
database mdb
dbnosync
suffix "{suffix}"
rootdn "{admin}"
rootpw admin
directory {directory}
access to attrs=userPassword by anonymous auth by * none
access to attrs=employeeNumber by dn.exact="{lookup}" search by * none
access to * by dn.exact="{lookup}" read by * none
"""


def user_dn(name: str) -> str:
    return f"uid={name},{PEOPLE}"


def group_dn(name: str) -> str:
    return f"cn={name},{GROUPS}"


def password_of(name: str) -> str:
    """Return a password with characters that need encoding, and with a space at its end."""
    return f"Pässword&of={name}+ "


def _person(name: str) -> dict[str, Any]:
    names = dict.fromkeys(("uid", "cn", "sn"), name)
    return {"objectClass": "inetOrgPerson", **names, "userPassword": password_of(name)}


def _entries() -> Iterable[tuple[str, dict[str, Any]]]:
    yield SUFFIX, {"objectClass": ["dcObject", "organization"], "o": "Example"}
    yield _LOOKUP, {"objectClass": "person", "sn": "lookup", "userPassword": "lookup-secret"}
    for unit in (PEOPLE, GROUPS, f"ou=other,{PEOPLE}"):
        yield unit, {"objectClass": "organizationalUnit"}
    for name in _USERS:
        yield user_dn(name), _person(name)
    yield f"uid=twin,ou=other,{PEOPLE}", _person("twin")
    for name, members in _MEMBERS.items():
        yield group_dn(name), {"objectClass": "groupOfNames", "member": [*map(user_dn, members)]}


def _ldif() -> Iterable[str]:
    for dn, attributes in _entries():
        for name, values in {"dn": dn, **attributes}.items():
            for value in [values] if isinstance(values, str) else values:
                yield f"{name}:: {base64.b64encode(value.encode()).decode()}\n"
        yield "\n"


class Slapd:
    """Serves LDAP with StartTLS at `address`, and LDAPS at `tls_address`. `twin` names two entries.

    The lookup account can search by `employeeNumber`, but cannot read it.
    """

    def __init__(self, directory: Path) -> None:
        require("slapd")
        self._ports = free_port(), free_port()
        self.address, self.tls_address = (f"127.0.0.1:{port}" for port in self._ports)
        self.tls = make_certificates(directory)
        self._file = directory / "slapd.conf"
        names = {"suffix": SUFFIX, "admin": _ADMIN, "lookup": _LOOKUP, "size_limit": SIZE_LIMIT}
        self._file.write_text(_CONFIGURATION.format(tls=self.tls, directory=directory, **names))
        command = [program("slapadd"), "-q", "-f", str(self._file)]
        subprocess.run(command, input="".join(_ldif()), text=True, check=True)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        urls = f"ldap://{self.address} ldaps://{self.tls_address}"
        self._process = subprocess.Popen([program("slapd"), "-d0", "-f", self._file, "-h", urls])
        wait_until(lambda: self._process.poll() is not None or self._is_listening(), "slapd")
        assert self._process.poll() is None, "slapd did not start"

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()

    def settings(self) -> dict[str, Any]:
        """Return objstore's settings by name."""
        return {
            "ldap_servers": self.tls_address,
            "ldap_ca_file": self.tls.authority,
            "ldap_bind_dn": _LOOKUP,
            "ldap_bind_password": "lookup-secret",
            "ldap_user_base_dn": PEOPLE,
            "ldap_user_filter": "(&(objectClass=inetOrgPerson)(uid=%s))",
            "ldap_group_base_dn": GROUPS,
            "ldap_group_filter": "(&(objectClass=groupOfNames)(member=%d))",
        }

    def minio_variables(self) -> dict[str, str]:
        """Return the same as MinIO's variables. The CA certificate belongs into `certs/CAs`."""
        settings = self.settings()
        names = {
            "SERVER_ADDR": "ldap_servers",
            "LOOKUP_BIND_DN": "ldap_bind_dn",
            "LOOKUP_BIND_PASSWORD": "ldap_bind_password",
            "USER_DN_SEARCH_BASE_DN": "ldap_user_base_dn",
            "USER_DN_SEARCH_FILTER": "ldap_user_filter",
            "GROUP_SEARCH_BASE_DN": "ldap_group_base_dn",
            "GROUP_SEARCH_FILTER": "ldap_group_filter",
        }
        return {f"MINIO_IDENTITY_LDAP_{key}": settings[name] for key, name in names.items()}

    def add_user(self, name: str) -> None:
        self.add(user_dn(name), **_person(name))

    def add(self, dn: str, **attributes: object) -> None:
        self._change("add", dn, None, attributes)

    def add_posix_group(self, name: str, *members: str) -> None:
        self.add(group_dn(name), objectClass="posixGroup", gidNumber=1, memberUid=members)

    def delete(self, dn: str) -> None:
        self._change("delete", dn)

    def replace(self, dn: str, attribute: str, *values: str) -> None:
        self._change("modify", dn, {attribute: [("MODIFY_REPLACE", list(values))]})

    def _change(self, operation: str, *arguments: object) -> None:
        ldap3 = _ldap3()
        server = ldap3.Server(f"ldap://{self.address}", get_info=ldap3.NONE)
        with ldap3.Connection(server, _ADMIN, "admin", raise_exceptions=True) as connection:
            assert getattr(connection, operation)(*arguments)
            connection.unbind()

    def _is_listening(self) -> bool:
        with closing(socket.socket()) as probe:
            return probe.connect_ex(("127.0.0.1", self._ports[1])) == 0
