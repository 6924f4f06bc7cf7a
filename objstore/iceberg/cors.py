"""CORS for catalog requests, by the rules of the bucket that a request names.

A token request names no bucket, so the rules of any warehouse can allow it. That reveals no data: the page must already have
the secret key, and every use of the token is subject to the rules of its bucket.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote

from objstore.api.edge import Edge
from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.store import ControlStore
from objstore.iceberg.authentication import parse_form
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.routes import ROOT
from objstore.model.buckets.warehouse import is_warehouse
from objstore.model.errors import ObjstoreError
from objstore.s3.cors import shared_headers
from objstore.s3.reply import HeaderPairs

__all__ = ["CatalogCors", "is_granted", "warehouse_in"]

_PREFIX: Final = f"{ROOT}/v1/"


class CatalogCors:
    """Chooses the CORS headers of responses."""

    def __init__(self, edge: Edge, control: ControlStore) -> None:
        self._registry = edge.registry
        self._default = edge.default_cors
        self._cache = ControlCache[set[bytes]](control)

    async def headers(self, scope: Mapping[str, Any]) -> HeaderPairs:
        """They depend only on the request, so a page can also read errors. No cache stores these responses."""
        if all(name != b"origin" for name, _ in scope["headers"]):
            return []
        given = {name.decode("latin-1"): text.decode("latin-1") for name, text in scope["headers"]}
        with suppress(BadRequest, ObjstoreError):
            for rules in await self._configurations(scope):
                if is_granted(found := shared_headers(rules, scope["method"], given)):
                    return found
        return []

    async def _configurations(self, scope: Mapping[str, Any]) -> list[bytes]:
        path = unquote(scope["raw_path"]).removeprefix(_PREFIX)
        if path == "oauth/tokens":
            cached = self._cache.entries()
            if "" not in cached:
                cached[""] = {one.cors async for one in self._registry.scan() if is_warehouse(one)}
            return [*sorted(cached[""]), self._default]
        name = path.partition("/")[0]
        if path == "config":
            name = warehouse_in(parse_form(scope["query_string"]))
        bucket = await self._registry.find(name)
        return [(b"" if bucket is None else bucket.cors) or self._default]


def is_granted(headers: HeaderPairs) -> bool:
    return any(name == b"Access-Control-Allow-Origin" for name, _ in headers)


def warehouse_in(query: Mapping[str, str]) -> str:
    return query.get("warehouse", "").removeprefix("s3://").rstrip("/")
