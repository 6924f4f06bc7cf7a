"""A real Vault on loopback, with TLS, in-memory storage and a transit engine."""

from __future__ import annotations

import json
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import program

__all__ = ["POLICY", "Vault", "vault_process"]

POLICY = """
path "transit/keys/+"        { capabilities = ["read", "update"] }
path "transit/keys/+/rotate" { capabilities = ["update"] }
path "transit/encrypt/+"     { capabilities = ["update"] }
path "transit/decrypt/+"     { capabilities = ["update"] }
"""
"""The policy that docs/encryption-keys.md recommends. It is installed as `objstore`."""


class Vault:
    """The operator's view of the server."""

    def __init__(self, address: str, authority: Path | None) -> None:
        self.address = address
        self.authority = authority
        self.root_token = ""
        self._unseal_key = ""
        self._opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=authority)),
        )

    def call(self, path: str, method: str = "POST", /, **body: object) -> Any:
        request = urllib.request.Request(
            f"{self.address}/v1/{path}",
            json.dumps(body).encode(),
            {"X-Vault-Token": self.root_token},
            method=method,
        )
        with self._opener.open(request, timeout=30) as response:
            return json.loads(response.read() or b"{}")

    def token(self, **options: object) -> str:
        """Return a new token with the recommended policy."""
        created = self.call("auth/token/create", policies=["objstore"], **options)
        return str(created["auth"]["client_token"])

    def seal(self) -> None:
        self.call("sys/seal")

    def unseal(self) -> None:
        self.call("sys/unseal", key=self._unseal_key)

    def initialize(self) -> None:
        made = self.call("sys/init", secret_shares=1, secret_threshold=1)
        self.root_token, self._unseal_key = made["root_token"], made["keys"][0]
        self.unseal()
        self.call("sys/mounts/transit", type="transit")
        self.call("sys/policies/acl/objstore", policy=POLICY)


@contextmanager
def vault_process(directory: Path) -> Iterator[Vault]:
    with reserved_ports(1) as port, _running(directory, port) as vault:
        yield vault


@contextmanager
def _running(directory: Path, port: int) -> Iterator[Vault]:
    tls = make_certificates(directory)
    listener = {
        "address": f"127.0.0.1:{port}",
        "tls_cert_file": str(tls.cert),
        "tls_key_file": str(tls.key),
    }
    config = {
        "storage": {"inmem": {}},
        "listener": {"tcp": listener},
        "disable_mlock": True,
        "disable_clustering": True,
    }
    (directory / "vault.json").write_text(json.dumps(config))
    vault, log = Vault(f"https://127.0.0.1:{port}", tls.authority), directory / "vault.log"
    command = [program("vault"), "server", f"-config={directory / 'vault.json'}"]
    with (
        log.open("wb") as output,
        subprocess.Popen(
            command, stdout=output, stderr=output, env={"HOME": str(directory)}
        ) as process,
    ):
        try:
            wait_until(lambda: process.poll() is not None or _responds(vault), log.read_text)
            assert process.poll() is None, log.read_text()
            vault.initialize()
            yield vault
        finally:
            process.kill()


def _responds(vault: Vault) -> bool:
    try:
        vault.call("sys/seal-status", "GET")
    except OSError:
        return False
    return True
