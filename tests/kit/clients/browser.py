"""A simulated browser for console requests: it stores cookies and sends them regardless of the requesting origin."""

from __future__ import annotations

import json
from typing import Any

from objstore.console.origin_checks import HEADER
from objstore.testing.raw_client import RawCall

__all__ = ["ANN", "PAGE", "ROOT", "Browser"]

PAGE = ((HEADER, "1"),)
"""What the page's own scripts send."""
ROOT = {"access_key": "root-key", "secret_key": "root-secret-0123456789"}
ANN = {"access_key": "ann-key", "secret_key": "ann-secret-0123"}


class Browser:
    """`web` is a node that is driven as ASGI (`tests/http/conftest.py`)."""

    def __init__(self, web: Any, host: str = "127.0.0.1:9001") -> None:
        self.web = web
        self.host = host
        self.cookies: dict[str, str] = {}

    async def ask(
        self,
        method: str,
        path: str,
        headers: tuple[tuple[str, str], ...] = PAGE,
        body: Any = b"",
        query: tuple[tuple[str, str], ...] = (),
        cookie: str | None = None,
        app: Any = None,
    ) -> Any:
        """Return the answer to a request; a mapping is sent as JSON."""
        if isinstance(body, dict):
            body = json.dumps(body).encode()
        sent = "; ".join(f"{name}={text}" for name, text in self.cookies.items())
        own = (("host", self.host), ("cookie", sent if cookie is None else cookie))
        length = (("content-length", str(len(body))),) if body or method in ("PUT", "POST") else ()
        call = RawCall(method, path, tuple(query), (*own, *length, *headers), body)
        answer = await self.web.send(call, app=app or self.web.node.console)
        if found := answer.headers.get("set-cookie"):
            name, _, text = found.partition(";")[0].partition("=")
            self.cookies[name] = "" if "Max-Age=0" in found else text
        return answer

    async def sign_in(self, keys: dict[str, str] = ROOT) -> Any:
        """Sign in, and return what the server says of it."""
        answer = await self.ask("POST", "/session", body=keys)
        assert answer.status == 200, answer.body
        return json.loads(answer.body)

    async def api(self, method: str, path: str, body: Any = b"", **query: Any) -> Any:
        """Return what the admin API answers, with its status."""
        pairs = tuple((name, str(value)) for name, value in query.items())
        answer = await self.ask(method, f"/api/v1/{path}", body=body, query=pairs)
        return answer.status, json.loads(answer.body)
