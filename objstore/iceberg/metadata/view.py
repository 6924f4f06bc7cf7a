"""The updates of a view."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final
from uuid import uuid4

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import IllegalArgument
from objstore.iceberg.metadata import shapes
from objstore.iceberg.metadata.builder import Builder, Versions, integer_property
from objstore.iceberg.metadata.history import after_last_gap
from objstore.iceberg.metadata.shapes import require, typed

__all__ = ["ViewBuilder", "empty_view"]

_DROPS_DIALECTS: Final = "replace.drop-dialect.allowed"
_HISTORY_SIZE: Final = "version.history.num-entries"


def empty_view(location: str) -> Json:
    return {
        "view-uuid": str(uuid4()),
        "format-version": 1,
        "location": location,
        "current-version-id": 0,
        **{name: [] for name in ("schemas", "versions", "version-log")},
    }


def _content_of(version: Json) -> Hashable:
    return (
        *(version["schema-id"], version.get("default-catalog"), *version["default-namespace"]),
        frozenset(version["summary"].items()),
        tuple((one["sql"], one["dialect"]) for one in version["representations"]),
    )


def _dialects(version: Json) -> list[str]:
    return [one["dialect"].lower() for one in version["representations"]]


class ViewBuilder(Builder):
    """Applies updates to view metadata."""

    uuid_key = "view-uuid"

    def __init__(self, document: Json, now_ms: int) -> None:
        super().__init__(typed(document, shapes.View, "view metadata"), now_ms)
        self._versions = Versions(document["versions"], "version-id", _content_of)
        self._before = self._versions.by_id.get(document["current-version-id"])
        self._added: set[int] = set()
        self._entries: list[Json] = []

    def upgrade_format_version(self, version: int) -> bool:
        require(version == 1, f"View format version {version} is not supported. Use 1.")
        return False

    def add_schema(self, schema: Json) -> bool:
        return self.schemas.add(schema) is not None

    def add_view_version(self, version: Json) -> bool:
        schema = self.schemas.get(self.schemas.resolve(version["schema-id"]))
        seen = set[str]()
        for dialect in _dialects(version):
            if dialect in seen:
                raise IllegalArgument(
                    f"Invalid view version: Cannot add multiple queries for dialect {dialect}"
                )
            seen.add(dialect)
        version = version | {"schema-id": schema["schema-id"]}
        if (stored := self._versions.add(version, at_least=version["version-id"])) is not None:
            self._added.add(typed(stored["version-id"], shapes.Int, "version-id"))
        return stored is not None

    def set_current_view_version(self, number: int) -> bool:
        version = self._versions.get(number := self._versions.resolve(number))
        if is_changed := self.set("current-version-id", number):
            time_ms = version["timestamp-ms"] if number in self._added else self.now_ms
            self._entries = [{"timestamp-ms": time_ms, "version-id": number}]
        return is_changed

    def require_loadable(self) -> None:
        self.schemas.get(self._versions.get(self.document["current-version-id"])["schema-id"])

    def finish(self, previous_uri: str | None) -> tuple[str, ...]:  # noqa: ARG002 - a view has no log of its files
        view, number = self.document, self.document["current-version-id"]
        self.require_loadable()
        current = self._versions.get(number)
        if self._before is not None and self.properties.get(_DROPS_DIALECTS, "").lower() != "true":
            before, after = _dialects(self._before), _dialects(current)
            require(
                set(before) <= set(after),
                f"Cannot replace view due to loss of view dialects ({_DROPS_DIALECTS}=false):\n"
                f"Previous dialects: [{', '.join(before)}]\nNew dialects: [{', '.join(after)}]",
            )
        size = integer_property(self.properties, _HISTORY_SIZE, 10)
        require(size > 0, f"{_HISTORY_SIZE} must be positive but was {size}")
        size = max(size, len(self._added | {number}))
        versions, log = self._versions.listed(), view["version-log"] + self._entries
        if len(versions) > size:
            versions.sort(key=lambda one: (one is not current, -one["version-id"]))
            del versions[size:]
            log = after_last_gap(log, "version-id", {one["version-id"] for one in versions})
        view |= {"schemas": self.schemas.listed(), "versions": versions, "version-log": log}
        return ()
