"""Namespace operations. A namespace has the permissions of its folder in the bucket."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import unquote

from objstore.iceberg.documents import Json, UpdateProperties
from objstore.iceberg.errors import UnprocessableEntity
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import SEPARATOR, Namespace, checked_namespace, folder_of
from objstore.iceberg.state import CatalogState
from objstore.iceberg.store import CatalogStore

__all__ = ["Namespaces"]


class Namespaces:
    """Reading a namespace needs `s3:ListBucket` for its folder, and changing it `s3:PutObject` or `s3:DeleteObject`."""

    def __init__(self, store: CatalogStore) -> None:
        self._store = store

    async def resolve_parent(self, files: BucketFiles, text: str) -> Namespace:
        """Return the namespace that the query parameter `parent` names.

        PyIceberg percent-encodes it twice. It is decoded again only if the caller can see no namespace with the literal name.
        """
        literal = tuple(text.split(SEPARATOR))
        if "%" in text:
            state = await self._store.read(files)
            for levels in (literal, tuple(unquote(text).split(SEPARATOR))):
                if SEPARATOR.join(levels) in state.namespaces and any(
                    files.may_list(folder_of(one)) for one in (levels, *state.children(levels))
                ):
                    return levels
        return checked_namespace(literal)

    async def children(self, files: BucketFiles, parent: Namespace) -> list[Namespace]:
        """Return the child namespaces that the caller may read."""
        state = await self._store.read(files)
        visible = [one for one in state.children(parent) if files.may_list(folder_of(one))]
        if not visible:
            await files.require("ListObjectsV2", folder_of(parent))
        if parent:
            state.namespace(parent)
        return visible

    async def properties(self, files: BucketFiles, namespace: Namespace) -> dict[str, str]:
        await files.require("ListObjectsV2", folder_of(namespace))
        state = await self._store.read(files)
        found = dict(state.namespace(namespace).properties)
        # Trino derives the location of a new table from this property. ClickHouse 26.7 sets it to that of its first table.
        if "location" not in found or state.holder_of(
            found["location"].removeprefix(files.uri(""))
        ):
            found["location"] = files.uri(folder_of(namespace)[:-1])
        return found

    async def tables(self, files: BucketFiles, namespace: Namespace, *, is_view: bool) -> list[str]:
        await files.require("ListObjectsV2", folder_of(namespace))
        return sorted((await self._store.read(files)).namespace(namespace).of_kind(is_view=is_view))

    async def create(
        self, files: BucketFiles, namespace: Namespace, properties: Mapping[str, str]
    ) -> None:
        await files.require("PutObject", folder_of(namespace))
        await self._store.change(files, lambda state: state.with_namespace(namespace, properties))

    async def drop(self, files: BucketFiles, namespace: Namespace) -> None:
        await files.require("DeleteObject", folder_of(namespace))
        await self._store.change(files, lambda state: state.without_namespace(namespace))

    async def update(
        self, files: BucketFiles, namespace: Namespace, request: UpdateProperties
    ) -> Json:
        updates, removals = request.updates or {}, dict.fromkeys(request.removals or ())
        if both := sorted(updates.keys() & removals):
            raise UnprocessableEntity(f"Properties are both updated and removed: {both}")
        await files.require("PutObject", folder_of(namespace))

        def change(state: CatalogState) -> CatalogState:
            present = state.namespace(namespace).properties
            kept = {name: value for name, value in present.items() if name not in removals}
            return state.with_properties(namespace, kept | updates)

        before = (await self._store.change(files, change)).namespace(namespace).properties
        return {
            "updated": list(updates),
            "removed": [name for name in removals if name in before],
            "missing": [name for name in removals if name not in before],
        }
