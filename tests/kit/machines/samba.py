"""Samba's Active Directory domain controller. Its ports are fixed, so it runs in a network namespace."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, Self

from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.hosts import Hosts
from tests.kit.waiting import wait_until
from tests.needs import program

__all__ = ["PASSWORD", "DomainController"]

PASSWORD: Final = "Pässword-123"
_DOMAIN: Final = "DC=corp,DC=example,DC=com"


class DomainController:
    """Serves LDAPS on the first of `hosts`, with all its files below `directory`."""

    def __init__(self, directory: Path, hosts: Hosts) -> None:
        self._directory, self._hosts = directory, hosts
        self._configuration = directory / "etc/smb.conf"

    def __enter__(self) -> Self:
        tls = make_certificates(self._directory)
        tls.key.chmod(0o600)
        options = {
            "server services": "ldap",
            "tls certfile": tls.cert,
            "tls keyfile": tls.key,
            "tls cafile": tls.authority,
            "log file": self._directory / "log",
            **dict.fromkeys(("pid directory", "ncalrpc dir"), self._directory / "run"),
            "vfs objects": "dfs_samba4 acl_xattr xattr_tdb",
        }
        words = [
            "--realm=CORP.EXAMPLE.COM",
            "--domain=CORP",
            "--host-name=dc",
            "--dns-backend=NONE",
        ]
        words += [f"--adminpass={PASSWORD}", f"--targetdir={self._directory}"]
        words += [f"--option={name}={value}" for name, value in options.items()]
        prefix = self._hosts.prefix(0)
        empty = self._directory / "empty.conf"
        empty.touch()
        provision = [program("samba-tool"), "domain", "provision", f"--configfile={empty}", *words]
        subprocess.run([*prefix, *provision], check=True)
        server = [program("samba"), "--foreground", "--no-process-group", "--model=single"]
        self._process = subprocess.Popen(
            [*prefix, *server, f"--configfile={self._configuration}", *words[6:]],
            start_new_session=True,
        )
        wait_until(lambda: self._process.poll() is not None or self._is_listening(), "Samba")
        assert self._process.poll() is None, (self._directory / "log").read_text()
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def tool(self, *words: str) -> None:
        """Run `samba-tool` on the domain's database."""
        command = [program("samba-tool"), *words, f"--configfile={self._configuration}"]
        subprocess.run([*self._hosts.prefix(0), *command], check=True)

    def settings(self) -> dict[str, Any]:
        """Return objstore's settings by name, with the filters of docs/ldap.md."""
        return {
            "ldap_servers": self._hosts.address(0),
            "ldap_tls_skip_verify": "true",  # The certificate does not list the namespace's address.
            "ldap_bind_dn": f"CN=Administrator,CN=Users,{_DOMAIN}",
            "ldap_bind_password": PASSWORD,
            "ldap_user_base_dn": _DOMAIN,
            "ldap_user_filter": "(&(objectCategory=person)(sAMAccountName=%s))",
            "ldap_group_base_dn": _DOMAIN,
            "ldap_group_filter": "(&(objectClass=group)(member:1.2.840.113556.1.4.1941:=%d))",
        }

    def _is_listening(self) -> bool:
        with closing(socket.socket()) as probe:
            return probe.connect_ex((self._hosts.address(0), 636)) == 0
