"""The handlers of the routes: they decode a request, call an operation, and return the response document or None for 204."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

import msgspec

from objstore.iam.sts.sessions import Sessions
from objstore.iceberg import documents
from objstore.iceberg.documents import CommitTable, CreateTable, CreateView, Json, parse
from objstore.iceberg.dropping import drop_table
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import SEPARATOR, TableName, checked_namespace
from objstore.iceberg.namespaces import Namespaces
from objstore.iceberg.routes import ENDPOINTS, Target
from objstore.iceberg.state import Table
from objstore.iceberg.store import CatalogStore
from objstore.iceberg.tables import LoadedTable, Tables
from objstore.iceberg.vending import storage_config, vend
from objstore.model.buckets.warehouse import Warehouse

__all__ = ["Handlers", "Request"]

_DELEGATION: Final = "X-Iceberg-Access-Delegation"
_VENDED: Final = "vended-credentials"


@dataclass(frozen=True, slots=True)
class Request:
    """An authenticated request to a warehouse."""

    target: Target
    query: Mapping[str, str]
    body: bytes
    files: BucketFiles
    warehouse: Warehouse
    endpoint: str
    """The URL at which the client reaches S3."""

    @property
    def is_view(self) -> bool:
        return self.target.route.is_view

    @property
    def storage_config(self) -> dict[str, str]:
        return storage_config(self.files, self.endpoint)

    @property
    def wants_credentials(self) -> bool:
        name, headers = _DELEGATION.lower().encode(), self.files.scope["headers"]
        return any(key == name and _VENDED.encode() in value for key, value in headers)


class Handlers:
    """One method for each route, named as in the route table. Those of tables also serve views."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        self._store = store = CatalogStore()
        self._namespaces = Namespaces(store)
        self._tables = Tables(store)

    async def get_config(self, request: Request) -> Json:
        defaults = {f"header.{_DELEGATION}": _VENDED, "token-exchange-enabled": "false"}
        return {
            "defaults": request.storage_config | defaults,
            "overrides": {"prefix": request.files.bucket.name},
            "endpoints": ENDPOINTS,
        }

    async def list_namespaces(self, request: Request) -> Json:
        text = request.query.get("parent")
        parent = await self._namespaces.resolve_parent(request.files, text) if text else ()
        children = await self._namespaces.children(request.files, parent)
        names, token = _page([levels[-1] for levels in children], request.query)
        return {"namespaces": [(*parent, name) for name in names], "next-page-token": token}

    async def create_namespace(self, request: Request) -> Json:
        body = parse(request.body, documents.CreateNamespace)
        namespace, properties = checked_namespace(body.namespace), body.properties or {}
        await self._namespaces.create(request.files, namespace, properties)
        return {"namespace": namespace, "properties": properties}

    async def load_namespace(self, request: Request) -> Json:
        namespace = request.target.namespace
        properties = await self._namespaces.properties(request.files, namespace)
        return {"namespace": namespace, "properties": properties}

    async def namespace_exists(self, request: Request) -> None:
        await self.load_namespace(request)

    async def drop_namespace(self, request: Request) -> None:
        await self._namespaces.drop(request.files, request.target.namespace)

    async def update_properties(self, request: Request) -> Json:
        body = parse(request.body, documents.UpdateProperties)
        return await self._namespaces.update(request.files, request.target.namespace, body)

    async def list_tables(self, request: Request) -> Json:
        namespace = request.target.namespace
        found = await self._namespaces.tables(request.files, namespace, is_view=request.is_view)
        names, token = _page(found, request.query)
        identifiers = [{"namespace": namespace, "name": name} for name in names]
        return {"identifiers": identifiers, "next-page-token": token}

    async def create_table(self, request: Request) -> Json:
        body: CreateTable | CreateView
        body = (
            parse(request.body, CreateView) if request.is_view else parse(request.body, CreateTable)
        )
        name = request.target.named(body.name)
        is_staged = isinstance(body, CreateTable) and bool(body.stage_create)
        loaded = await self._tables.create(request.files, name, body, is_staged=is_staged)
        return self._loaded(request, name, loaded, is_staged=is_staged)

    async def register_table(self, request: Request) -> Json:
        body = parse(request.body, documents.RegisterTable)
        name = request.target.named(body.name)
        return self._loaded(request, name, await self._tables.register(request.files, name, body))

    async def load_table(self, request: Request) -> Json:
        name = request.target.table
        return self._loaded(request, name, await self._tables.load(request.files, name))

    async def table_exists(self, request: Request) -> None:
        await self._tables.find(request.files, request.target.table)

    async def update_table(self, request: Request) -> Json:
        body = parse(request.body, CommitTable)
        (loaded,) = await self._tables.commit(request.files, {request.target.table: body})
        return _metadata(request, loaded)

    async def commit_transaction(self, request: Request) -> None:
        changes = parse(request.body, documents.CommitTransaction).table_changes
        by_name = {one.identifier.checked(): one for one in changes if one.identifier is not None}
        if len(by_name) != len(changes):
            raise BadRequest("Each change of a transaction needs the identifier of another table.")
        await self._tables.commit(request.files, by_name)

    async def drop_table(self, request: Request) -> None:
        purges = request.query.get("purgeRequested", "false").lower()
        if purges not in {"true", "false"}:
            raise BadRequest("purgeRequested must be true or false.")
        is_purge = purges == "true" and not request.is_view
        await drop_table(self._store, request.files, request.target.table, purges=is_purge)

    async def rename_table(self, request: Request) -> None:
        body = parse(request.body, documents.RenameTable)
        names = (one.checked(is_view=request.is_view) for one in (body.source, body.destination))
        await self._tables.rename(request.files, *names)

    async def load_credentials(self, request: Request) -> Json:
        files, name, query = request.files, request.target.table, request.query
        if uri := query.get("location"):
            table = await self._tables.locate(files, name, uri, is_staged="staged" in query)
        else:
            table = await self._tables.find(files, name)
        return _credentials(request, table, self._vend(request, table))

    async def report_metrics(self, request: Request) -> None:
        """Discard the report."""
        await self.table_exists(request)

    def _loaded(
        self, request: Request, name: TableName, loaded: LoadedTable, *, is_staged: bool = False
    ) -> Json:
        response = _metadata(request, loaded) | {"config": request.storage_config}
        if is_staged:
            del response["metadata-location"]
        if name.is_view or not request.wants_credentials:
            return response
        config = self._vend(request, loaded.table)
        namespace, table = quote(SEPARATOR.join(name.namespace), ""), quote(name.name, "")
        path = f"v1/{request.files.bucket.name}/namespaces/{namespace}/tables/{table}/credentials"
        # A writer needs the same files after a rename, and before its staged table exists.
        query = f"location={quote(request.files.uri(loaded.table.locations[0]), '')}"
        config["client.refresh-credentials-endpoint"] = f"{path}?{query}{'&staged=1' * is_staged}"
        return response | {"config": config} | _credentials(request, loaded.table, config)

    def _vend(self, request: Request, table: Table) -> dict[str, str]:
        lifetime_s = request.warehouse.credential_s
        keys = vend(self._sessions, request.files, table.locations, lifetime_s)
        return request.storage_config | keys


def _metadata(request: Request, loaded: LoadedTable) -> Json:
    location = request.files.uri(loaded.table.metadata)
    return {"metadata-location": location, "metadata": msgspec.Raw(loaded.document)}


def _credentials(request: Request, table: Table, config: dict[str, str]) -> Json:
    """Java's client accepts only one credential when it refreshes. That of the current location also covers earlier ones."""
    prefix = request.files.uri(table.locations[0])
    return {"storage-credentials": [{"prefix": prefix, "config": config}]}


def _page(names: Sequence[str], query: Mapping[str, str]) -> tuple[Sequence[str], str | None]:
    """Return a page of sorted names and the next token. The specification requires all names if there is no `pageToken`."""
    token, size = query.get("pageToken"), query.get("pageSize", "1000")
    if not (size.isascii() and size.isdigit() and len(size) < 12 and int(size) > 0):
        raise BadRequest("pageSize must be a positive integer.")
    if token is None:
        return names, None
    try:
        after = bytes.fromhex(token).decode()
    except ValueError as error:
        raise BadRequest("pageToken is not a token of this catalog.") from error
    rest = [name for name in names if name > after]
    page = rest[: int(size)]
    return page, page[-1].encode().hex() if len(rest) > len(page) else None
