"""The row type of the admin API's operation table, which drives routing, authorization and the OpenAPI document."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from objstore.console.principal import AdminPrincipal

__all__ = ["Nothing", "Operation"]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """No parameters, or no answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """A request and what serves it."""

    method: str
    path: str
    """Behind `/api/v1/`; `{name}` is a parameter."""
    meaning: str
    """A line for the documentation."""
    serve: Callable[[AdminPrincipal, Any], Awaitable[Any]]
    takes: type[Any] = Nothing
    """Parameters: of the query for GET, of the JSON document for others."""
    gives: type[Any] = Nothing
    action: str = ""
    """What the caller must be allowed in the whole store; others judge by what they are about."""
    is_long: bool = False
    """It ends when the client is gone."""
