"""One request to the console, as its routes see it."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, MutableMapping
from functools import cached_property
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

from objstore.console.answers import ALWAYS, Receive, Refusal, Scope, Send
from objstore.s3.reply import HeaderPairs
from objstore.s3.signature import is_presigned

__all__ = ["Request", "host_name"]

_DOCUMENT_BYTES_MAX: Final = 256 * 1024
_DEPTH_MAX: Final = 8
_VALUES_MAX: Final = 4000
_NAME_CHARACTERS_MAX: Final = 128
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")


def host_name(scope: Scope) -> str:
    """Return what a client calls this server, without the port; empty where no host can be read."""
    host = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


class Request:
    """Target, headers and body."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.scope = scope
        self.receive = receive
        self._send = send
        self._body: bytes | None = None
        self.is_answered = False
        """Whether the head of an answer is out."""
        self.method: str = scope["method"]
        path: bytes = scope["raw_path"]
        self.path = path.decode("latin-1")
        """As it was sent: keys are bytes, and `%2F` in them is no slash."""
        self.route, _, rest = self.path.lstrip("/").partition("/")
        # Browsers resolve `..` in a path: for such keys the page encodes all slashes, the one behind the bucket, too.
        self.rest = rest if "/" in rest else rest.replace("%2F", "/", 1)
        self.headers: Mapping[bytes, bytes] = dict(scope["headers"])
        self.cookies: HeaderPairs = []
        """What the answer gives to the browser, whoever sends it."""

    async def send(self, message: MutableMapping[str, Any]) -> None:
        """Send a part of the answer, with what every answer of the console says."""
        if message["type"] == "http.response.start":
            self.is_answered = True
            headers = [*message["headers"], *ALWAYS, *self.cookies]
            message = {**message, "headers": headers}
        await self._send(message)

    @property
    def is_tls(self) -> bool:
        """Tell whether the browser uses TLS, to this server or to a trusted proxy."""
        return bool(self.scope["scheme"] == "https")

    @property
    def host(self) -> str:
        """Return what the client calls this server, with the port."""
        return self.headers.get(b"host", b"").decode("latin-1").lower()

    @property
    def host_name(self) -> str:
        """Return the same without the port; empty where no host can be read."""
        return host_name(self.scope)

    @property
    def peer(self) -> str:
        """Return the address that the request comes from."""
        client = self.scope.get("client")
        return client[0] if client else ""

    @property
    def is_signed(self) -> bool:
        """Tell whether a client of S3 means its own port."""
        authorization = self.headers.get(b"authorization", b"")
        return authorization.startswith((b"AWS4-", b"AWS ")) or is_presigned(self.query)

    @cached_property
    def query(self) -> Mapping[str, str]:
        """Return the parameters of the query; of several with one name the last."""
        text = self.scope["query_string"].decode("latin-1")
        return dict(parse_qsl(text, keep_blank_values=True))

    async def body(self, *, bytes_max: int = _DOCUMENT_BYTES_MAX) -> bytes:
        """Return a small body, as often as it is asked for. Raises `Refusal` for a long one."""
        if self._body is not None:
            return self._body
        found = bytearray()
        while True:
            message = await self.receive()
            if message["type"] != "http.request":
                raise Refusal(400, "IncompleteBody", "The request ended before its body did.")
            found += message.get("body", b"")
            if len(found) > bytes_max:
                raise Refusal(400, "EntityTooLarge", f"The body is larger than {bytes_max} bytes.")
            if not message.get("more_body", False):
                self._body = bytes(found)
                return self._body

    async def document(self) -> dict[str, Any]:
        """Return the JSON object in the body; an empty body is an empty one. Raises `Refusal`."""
        content = await self.body()
        try:
            found = json.loads(content or b"{}")
        except RecursionError as error:
            raise _too_complex() from error
        except ValueError as error:
            raise Refusal(400, "MalformedJSON", f"The body is not valid JSON: {error}") from error
        if not isinstance(found, dict):
            raise Refusal(400, "MalformedJSON", "The body must be a JSON object.")
        _validate(found)
        return found


def _validate(document: dict[str, Any]) -> None:
    """Reject JSON that later steps could not traverse cheaply or encode as UTF-8."""
    level: list[Any] = [document]
    count = 0
    for _ in range(_DEPTH_MAX):
        count += len(level)
        if count > _VALUES_MAX:
            break
        if any(isinstance(value, str) and _SURROGATE.search(value) for value in level):
            raise Refusal(400, "MalformedJSON", "The body contains an unpaired surrogate.")
        level = [child for value in level for child in _children(value)]
        if not level:
            return
    raise _too_complex()


def _children(value: Any) -> list[Any]:
    if not isinstance(value, dict):
        return value if isinstance(value, list) else []
    if any(len(name) > _NAME_CHARACTERS_MAX for name in value):
        text = f"A member name is longer than {_NAME_CHARACTERS_MAX} characters."
        raise Refusal(400, "MalformedJSON", text)
    return [*value, *value.values()]


def _too_complex() -> Refusal:
    text = f"The body may have at most {_DEPTH_MAX} levels and {_VALUES_MAX} names and values."
    return Refusal(400, "MalformedJSON", text)
