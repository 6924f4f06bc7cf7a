"""Request bodies of the console and the admin API, with limits on size and on JSON complexity."""

from __future__ import annotations

import json
import re
from contextlib import aclosing
from typing import Any, Final

from starlette.requests import ClientDisconnect, Request

from objstore.admin.errors import ConsoleError

__all__ = ["read_body", "read_json"]

_BYTES_MAX: Final = 256 * 1024
_DEPTH_MAX: Final = 8
_VALUES_MAX: Final = 4000
_NAME_CHARACTERS_MAX: Final = 128
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")


async def read_body(request: Request, bytes_max: int = _BYTES_MAX) -> bytes:
    """Return the body, enforcing the size limit while reading. It is cached, because the signature check reads it first."""
    cached: bytes | None = getattr(request.state, "body", None)
    if cached is not None:
        return cached
    received = bytearray()
    try:
        async with aclosing(request.stream()) as chunks:
            async for chunk in chunks:
                received += chunk
                if len(received) > bytes_max:
                    message = f"The body is larger than {bytes_max} bytes."
                    raise ConsoleError(400, "EntityTooLarge", message)
    except ClientDisconnect:
        message = "The connection closed before the request body was complete."
        raise ConsoleError(400, "IncompleteBody", message) from None
    body = request.state.body = bytes(received)
    return body


async def read_json(request: Request) -> dict[str, Any]:
    """Return the JSON object in the body. An empty body counts as an empty object."""
    body = await read_body(request)
    try:
        document = json.loads(body or b"{}")
    except RecursionError as error:
        raise _too_complex() from error
    except ValueError as error:
        raise ConsoleError(400, "MalformedJSON", f"The body is not valid JSON: {error}") from error
    if not isinstance(document, dict):
        raise ConsoleError(400, "MalformedJSON", "The body must be a JSON object.")
    _validate(document)
    return document


def _validate(document: dict[str, Any]) -> None:
    """Reject JSON that later steps could not traverse cheaply or encode as UTF-8."""
    level: list[Any] = [document]
    count = 0
    for _ in range(_DEPTH_MAX):
        count += len(level)
        if count > _VALUES_MAX:
            break
        if any(isinstance(value, str) and _SURROGATE.search(value) for value in level):
            raise ConsoleError(400, "MalformedJSON", "The body contains an unpaired surrogate.")
        level = [child for value in level for child in _children(value)]
        if not level:
            return
    raise _too_complex()


def _children(value: Any) -> list[Any]:
    if not isinstance(value, dict):
        return value if isinstance(value, list) else []
    if any(len(name) > _NAME_CHARACTERS_MAX for name in value):
        text = f"A member name is longer than {_NAME_CHARACTERS_MAX} characters."
        raise ConsoleError(400, "MalformedJSON", text)
    return [*value, *value.values()]


def _too_complex() -> ConsoleError:
    text = f"The body may have at most {_DEPTH_MAX} levels and {_VALUES_MAX} names and values."
    return ConsoleError(400, "MalformedJSON", text)
