"""Typed calls of the admin API. A response is decoded into the server's own struct, so mypy checks each field that is used.

The names of `response_types` are attributes of this module. They load on first use, which keeps `--help` fast.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from objstore.cli.errors import RequestError
from objstore.cli.output import echo

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient
    from objstore.cli.admin.response_types import *  # noqa: F403 - see the module docstring
else:

    def __getattr__(name: str) -> Any:
        if not name[0].isupper():
            raise AttributeError(name)
        return getattr(import_module("objstore.cli.admin.response_types"), name)


T = TypeVar("T", bound=msgspec.Struct)


async def get(client: AdminClient, kind: type[T], path: str, /, **query: str) -> T:
    return decode(kind, await client.api("GET", path, query=query))


async def optional(
    client: AdminClient, kind: type[T], path: str, consequence: str, timeout_s: float = 30.0
) -> T | None:
    """Get a part of the output that may be missing. If it is, print the `consequence`, unless the server is too old for it."""
    try:
        return decode(kind, await client.api("GET", path, timeout_s=timeout_s))
    except (RequestError, TimeoutError) as error:
        if getattr(error, "code", "") != "NoSuchPath":
            echo(f"{consequence}: {error}", err=True)
        return None


async def post(client: AdminClient, kind: type[T], path: str, /, **body: object) -> T:
    return decode(kind, await client.api("POST", path, body))


async def put(client: AdminClient, kind: type[T], path: str, /, **body: object) -> T:
    return decode(kind, await client.api("PUT", path, body))


def decode(kind: type[T], document: Mapping[str, Any]) -> T:
    """Return the struct of a response. It keeps the document for `raw`, and so for `echo_response`."""
    try:
        found: T = msgspec.convert({**document, "raw_": document}, _with_document(kind))
    except msgspec.ValidationError as error:
        cause = (
            f"The server has responded, but this release cannot read its {kind.__name__}: {error}."
        )
        raise RequestError("UnknownResponse", f"{cause} Use the server's release.") from error
    return found


def raw(response: Any) -> dict[str, Any]:
    """Return a decoded response as the server sent it: with the keys of a newer server, and without defaults."""
    return dict(response.raw_)


def rows(response: Any, name: str, items: Sequence[T]) -> Iterable[tuple[T, dict[str, Any]]]:
    """Pair the structs of the response's list `name` with their documents."""
    return zip(items, response.raw_.get(name, ()), strict=True)


@cache
def _with_document(kind: type[msgspec.Struct]) -> Any:
    return msgspec.defstruct(kind.__name__, [("raw_", Any)], bases=(kind,), kw_only=True)
