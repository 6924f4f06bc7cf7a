"""An OIDC issuer on loopback: it publishes keys, signs tokens and handles logins."""

from __future__ import annotations

import base64
import hashlib
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, TypeAlias
from urllib.parse import parse_qsl, quote_plus, urlencode, urlsplit

from cryptography.hazmat.primitives.asymmetric import ec

from objstore.model.instant import Clock
from objstore.operating_system.clock import SystemClock
from tests.kit.clients.tokens import sign

__all__ = ["HOUR_S", "Issuer", "public_jwk", "running_issuer"]

HOUR_S = 3600
Reply: TypeAlias = tuple[int, dict[str, str], bytes]
"""Status, headers and body."""


def public_jwk(key: ec.EllipticCurvePrivateKey) -> dict[str, str]:
    """Return the public part of a P-256 key. The oldest PyJWT that is tested cannot export it."""
    point = key.public_key().public_numbers()
    x, y = (
        base64.urlsafe_b64encode(one.to_bytes(32)).decode().rstrip("=")
        for one in (point.x, point.y)
    )
    return {"kty": "EC", "crv": "P-256", "x": x, "y": y}


_BAD_CLIENT = b'{"error": "invalid_client", "error_description": "The secret has expired."}'


class Issuer:
    """Publishes keys, signs tokens with them, and counts who asks."""

    def __init__(self, server: ThreadingHTTPServer) -> None:
        self.url = f"http://127.0.0.1:{server.server_port}/realm"
        self.name = self.url.partition("://")[2]
        self.keys: dict[str, Any] = {"first": ec.generate_private_key(ec.SECP256R1())}
        self.jwks_uri = f"{self.url}/keys"
        self.moved_to = ""
        self.asked: list[str] = []
        self.token_endpoint = f"{self.url}/token"
        self.visits: dict[str, dict[str, str]] = {}
        self.refuses = False
        self.status = 200
        """Any other value is the answer to every request."""
        self.agents: set[str] = set()
        """The `User-Agent` of each request."""
        self.claims: dict[str, Any] = {}
        """Further claims in the tokens of people who sign in."""
        self.user_info: dict[str, Any] = {}
        """The claims for each access token."""
        self.secret = ""
        """What a client has to prove itself with."""
        self.takes_secrets_in = "client_secret_basic"
        self.nonce = ""
        """What tokens say in place of what was asked for."""
        self.clock: Clock = SystemClock()

    def answer(self, path: str, form: bytes = b"", authorization: str = "") -> Reply:
        """Return status, headers and body."""
        self.asked.append(path)
        if self.status != 200:
            return self.status, {}, b""
        if path.startswith("/realm/authorize?"):
            return self.send_back(dict(parse_qsl(urlsplit(path).query)))
        if path == "/realm/token":
            sent = dict(parse_qsl(form.decode()))
            return (
                self.redeem(sent) if self.is_client(sent, authorization) else (401, {}, _BAD_CLIENT)
            )
        if path == "/realm/userinfo":
            found = self.user_info.get(authorization.removeprefix("Bearer "))
            return 200 if found else 401, {}, json.dumps(found).encode()
        if self.moved_to:
            return 302, {"Location": self.moved_to}, b""
        if path == "/realm/.well-known/openid-configuration":
            places = {
                "issuer": self.url,
                "jwks_uri": self.jwks_uri,
                "authorization_endpoint": f"{self.url}/authorize",
                "userinfo_endpoint": f"{self.url}/userinfo",
                "token_endpoint": self.token_endpoint,
                "token_endpoint_auth_methods_supported": [self.takes_secrets_in],
            }
            return 200, {}, json.dumps(places).encode()
        shown = [
            {
                **public_jwk(key),
                "kid": name,
                "use": "sig",
            }
            for name, key in self.keys.items()
        ]
        return 200, {}, json.dumps({"keys": shown}).encode()

    def send_back(self, asked: dict[str, str]) -> Reply:
        """Take everybody for `ann`, and give a code for the one who has the verifier."""
        self.visits["code"] = asked
        said = {"error": "access_denied"} if self.refuses else {"code": "code"}
        query = urlencode({**said, "state": asked["state"]})
        return 302, {"Location": f"{asked['redirect_uri']}?{query}"}, b""

    def is_client(self, form: dict[str, str], authorization: str) -> bool:
        """Tell whether a client has proven itself in the way that this issuer takes."""
        if self.takes_secrets_in == "client_secret_post":
            return form.get("client_secret", "") == self.secret
        pair = f"{form['client_id']}:{quote_plus(self.secret)}".encode()
        return authorization == (f"Basic {base64.b64encode(pair).decode()}" if self.secret else "")

    def redeem(self, form: dict[str, str]) -> Reply:
        """Give a token for a code, once."""
        asked = self.visits.pop(form["code"])
        hashed = hashlib.sha256(form["code_verifier"].encode()).digest()
        assert asked["code_challenge"] == base64.urlsafe_b64encode(hashed).decode().rstrip("=")
        assert (form["client_id"], form["redirect_uri"]) == (
            asked["client_id"],
            asked["redirect_uri"],
        )
        claims = {"sub": "ann", "preferred_username": "Ann B", "aud": asked["client_id"]}
        token = self.token(None, nonce=self.nonce or asked["nonce"], **claims | self.claims)
        return 200, {}, json.dumps({"id_token": token, "token_type": "Bearer"}).encode()

    def token(
        self, web: Any, *, kid: str = "first", key: Any = None, headers: Any = None, **claims: Any
    ) -> str:
        """Return what it says of somebody, by the clock of a node or its own."""
        now_s = (self.clock if web is None else web.clock).now() // 1000
        said = {"iss": self.url, "sub": "job", "aud": "store", "exp": now_s + HOUR_S, **claims}
        signer = key or self.keys[kid]
        return sign(said, signer, "ES256", {"kid": kid, **(headers or {})})


@contextmanager
def running_issuer(port: int = 0) -> Iterator[Issuer]:
    """Run an issuer on a loopback port, by default on a free one."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            form = self.rfile.read(int(self.headers.get("content-length") or 0))
            issuer.agents.add(self.headers.get("user-agent", ""))
            status, headers, body = issuer.answer(
                self.path, form, self.headers.get("authorization", "")
            )
            self.send_response(status)
            for name, value in {**headers, "Content-Length": str(len(body))}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET  # noqa: N815 - the name that the library wants

        def log_message(self, *_: object) -> None:
            """Say nothing."""

    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    issuer = Issuer(server)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    try:
        yield issuer
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
