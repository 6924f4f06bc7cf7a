"""A loopback server with the part of Vault's API that objstore uses. The same tests run against it and a real Vault."""

from __future__ import annotations

import json
import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.kit.machines.vault_process import Vault

__all__ = ["MemoryVault", "memory_vault"]

_Reply = tuple[int, dict[str, Any]]


class MemoryVault(Vault):
    """`reply` overrides all responses with a status and a body. `requests` lists each path with its headers."""

    def __init__(self) -> None:
        super().__init__("", None)
        self.root_token = "root"
        self.reply: tuple[int, bytes] | None = None
        self.requests: list[tuple[str, dict[str, str]]] = []
        self._tokens = {"root"}
        self._logins: set[str] = set()
        self._keys: dict[str, list[dict[str, str]]] = {}
        """For each version of each key, the plaintexts by ciphertext."""

    def seal(self) -> None:
        self.reply = 503, b'{"errors": ["Vault is sealed"]}'

    def unseal(self) -> None:
        self.reply = None

    def serve(self, method: str, path: str, token: str, body: dict[str, Any]) -> _Reply:
        if token not in self._tokens and path.removesuffix("/login") not in self._logins:
            return _error(403, "permission denied")
        match path.split("/"):
            case ["transit", "keys", name, *rest]:
                return self._key(method, name, rest)
            case ["transit", "encrypt" | "decrypt", name]:
                return self._crypt(name, body)
            case ["auth", "token", "create"] | ["auth", *_, "login"]:
                self._tokens.add(token := secrets.token_hex(8))
            case ["auth", "token", "revoke"]:
                self._tokens.remove(body["token"])
            case ["sys", "auth", *_]:
                self._logins.add(path.removeprefix("sys/"))
            case ["auth", *_] | ["sys", *_]:
                pass
            case _:
                return _error(404, f'no handler for route "{path}"')
        return 200, {"auth": {"client_token": token, "lease_duration": 3600}}

    def _key(self, method: str, name: str, rest: list[str]) -> _Reply:
        if method == "DELETE":
            del self._keys[name]
        elif rest == ["rotate"]:
            self._keys[name].append({})
        elif method == "POST":
            self._keys.setdefault(name, [{}])
        elif name not in self._keys:
            return 404, {"errors": []}
        return 200, {"data": {"latest_version": len(self._keys.get(name, ()))}}

    def _crypt(self, name: str, body: dict[str, Any]) -> _Reply:
        versions = self._keys.get(name)
        if versions is None:
            return _error(400, "encryption key not found")
        if "plaintext" in body:
            ciphertext = f"vault:v{len(versions)}:{secrets.token_hex(8)}"
            versions[-1][ciphertext] = body["plaintext"]
            return 200, {"data": {"ciphertext": ciphertext}}
        for version in versions:
            if body["ciphertext"] in version:
                return 200, {"data": {"plaintext": version[body["ciphertext"]]}}
        return _error(400, "cipher: message authentication failed")


def _error(status: int, text: str) -> _Reply:
    return status, {"errors": [text]}


@contextmanager
def memory_vault() -> Iterator[MemoryVault]:
    vault = MemoryVault()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def do_GET(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])) or b"{}")
            vault.requests.append((self.path, dict(self.headers)))
            if vault.reply is None:
                token = self.headers.get("X-Vault-Token", "")
                status, document = vault.serve(self.command, self.path[len("/v1/") :], token, body)
                content = json.dumps(document).encode()
            else:
                status, content = vault.reply
            self.send_response_only(status)
            self.send_header("Location", f"{vault.address}/elsewhere")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_POST = do_DELETE = do_GET  # noqa: N815 - names of http.server

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        vault.address = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield vault
        finally:
            server.shutdown()
            thread.join()
