"""The row type of the admin API's operation table, which drives routing, authorization and the OpenAPI document."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from objstore.admin.principal import AdminPrincipal

__all__ = ["Nothing", "Operation"]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """No parameters, or an empty response."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """An admin API route and its handler."""

    method: str
    path: str
    """Relative to `/api/v1/`; `{name}` is a parameter."""
    summary: str
    serve: Callable[[AdminPrincipal, Any], Awaitable[Any]]
    request: type[Any] = Nothing
    """The parameter type: the query string for GET and DELETE, otherwise the JSON body."""
    response: type[Any] = Nothing
    action: str = ""
    """The store-wide permission that the caller needs. If empty, the handler authorizes the request."""
    is_long: bool = False
    """The handler is cancelled when the client disconnects."""
