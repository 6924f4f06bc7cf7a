"""The row type of the admin API's operation table, which drives routing, authorization and the OpenAPI document."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property
from inspect import signature
from typing import Any

import msgspec

from objstore.admin.principal import AdminPrincipal

__all__ = ["Nothing", "Operation"]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """No parameters, or an empty response."""


@dataclass(frozen=True, kw_only=True)
class Operation:
    """An admin API route and its handler."""

    method: str
    path: str
    """Relative to `/api/v1/`; `{name}` is a parameter."""
    summary: str
    serve: Callable[[AdminPrincipal, Any], Awaitable[Any]]
    """A function or method, whose annotations declare the types of the request and the response."""
    action: str = ""
    """The store-wide permission that the caller needs. If empty, the handler authorizes the request."""
    is_long: bool = False
    """The handler is cancelled when the client disconnects."""

    @cached_property
    def request(self) -> Any:
        """The parameter type: the query string for GET and DELETE, otherwise the JSON body."""
        _principal, request = signature(self.serve, eval_str=True).parameters.values()
        return request.annotation

    @cached_property
    def response(self) -> Any:
        return signature(self.serve, eval_str=True).return_annotation
