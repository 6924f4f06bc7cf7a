"""The JSON response of the console and the admin API."""

from __future__ import annotations

import msgspec
from starlette.responses import Response

__all__ = ["JsonResponse"]


class JsonResponse(Response):
    """A value or a msgspec struct as JSON that browsers neither cache nor frame."""

    media_type = "application/json; charset=utf-8"

    def __init__(self, value: object, status_code: int = 200) -> None:
        headers = {
            "Cache-Control": "no-store",
            "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
        }
        if status_code >= 400 and isinstance(value, dict) and "code" in value:
            headers["X-Objstore-Error"] = value["code"]  # a response to HEAD has no body
        super().__init__(msgspec.json.encode(value), status_code, headers)
