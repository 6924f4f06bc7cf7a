"""CPU time of the LDAP queries for one sign-in and for one user's refresh, against a local slapd over TLS.

PYTHONPATH=. .venv/bin/python benchmarks/ldap_bench.py
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from objstore.clock import SystemClock
from objstore.config.sources import load_settings
from objstore.iam.ldap_queries import LdapServers
from tests.kit.machines.slapd import Slapd, password_of, user_dn

COUNT = 200


def measure(name, work):
    work()
    started = time.process_time()
    for _ in range(COUNT):
        work()
    print(f"{name}: {(time.process_time() - started) / COUNT * 1000:.1f} ms of CPU time")


def main():
    with tempfile.TemporaryDirectory() as directory, Slapd(Path(directory)) as slapd:
        environ = {f"OBJSTORE_{k.upper()}": str(v) for k, v in slapd.settings().items()}
        servers = LdapServers(load_settings(flags={}, environ=environ).ldap, SystemClock())
        password, dn = password_of("alice"), user_dn("alice")
        measure("sign-in", lambda: servers.run(lambda ldap: ldap.authenticate("alice", password)))
        servers.run(lambda ldap: measure("refresh of one user", lambda: ldap.find("alice", dn)))


if __name__ == "__main__":
    main()
