"""What the updates of tables and views have in common.

A builder has one method for each action, which returns whether Java would count the update as a change. Apart from indexes
that are built once, an update takes time in proportion to its own size, so a commit is linear in the request and the metadata.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable
from functools import cached_property
from typing import Any, Final

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.metadata import schemas
from objstore.iceberg.metadata.shapes import require

__all__ = ["Builder", "Versions", "by_key", "integer_property"]

LAST_ADDED: Final = -1
_CODEC: Final = "write.metadata.compression-codec"
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,10}")


def by_key(listed: Iterable[Json], key: str) -> dict[Any, Json]:
    found: dict[Any, Json] = {}
    for one in listed:
        if found.setdefault(one[key], one) is not one:
            raise BadRequest(f"Invalid metadata: the {key} {one[key]} is repeated.")
    return found


def integer_property(properties: dict[str, str], name: str, default: int) -> int:
    text = properties.get(name, str(default))
    is_valid = _INTEGER.fullmatch(text) and int(text) >> 31 in {0, -1}
    require(is_valid, f"The property {name} must have an integer value.")
    return int(text)


class Versions:
    """Schemas, partition specs, sort orders or view versions. The server assigns their IDs, and reuses that of an equal one."""

    def __init__(self, present: list[Json], key: str, content: Callable[[Json], Hashable]) -> None:
        self.by_id = by_key(present, key)
        self._key, self._content = key, content
        self._ids: list[int] = sorted(one[key] for one in present)
        """Ascending. Removed ones stay until they are last."""
        self._last_added: int | None = None

    @cached_property
    def _by_content(self) -> dict[Hashable, Json]:
        return {self._content(one): one for one in reversed(self.by_id.values())}

    def add(self, value: Json, *, at_least: int = 0, exactly: int | None = None) -> Json | None:
        """Return the stored copy, or None if an equal one exists."""
        found = self._by_content.get(content := self._content(value))
        if found is not None and self.by_id.get(found[self._key]) is found:
            self._last_added = found[self._key]
            return None
        while self._ids and self._ids[-1] not in self.by_id:
            self._ids.pop()
        number = exactly
        if number is None:
            number = max(at_least, self._ids[-1] + 1) if self._ids else at_least
            self._ids.append(number)
        self._last_added = number
        stored = value | {self._key: number}
        self.by_id[number] = self._by_content[content] = stored
        return stored

    def resolve(self, number: int) -> int:
        """Replace -1 by the ID that the commit has added last."""
        if number != LAST_ADDED:
            return number
        if self._last_added is None:
            raise BadRequest(f"The {self._key} is -1, but the commit has added none before.")
        return self._last_added

    def get(self, number: int) -> Json:
        require(number in self.by_id, f"The metadata has no {self._key} {number}.")
        return self.by_id[number]

    def remove(self, numbers: list[int], current: int) -> bool:
        require(
            current not in numbers, f"Cannot remove the {self._key} {current}, which is in use."
        )
        for number in numbers:
            self.by_id.pop(number, None)
        return bool(numbers)

    def listed(self) -> list[Json]:
        return list(self.by_id.values())


class Builder:
    """Changes a document that it owns."""

    uuid_key: str

    def __init__(self, document: Json, now_ms: int) -> None:
        self.document, self.now_ms = document, now_ms
        self.properties: dict[str, str] = document.setdefault("properties", {})
        present = [
            {"type": "struct"} | one | {"schema-id": one.get("schema-id") or 0}
            for one in document["schemas"]
        ]
        self.schemas = Versions(present, "schema-id", schemas.content_of)

    def assign_uuid(self, uuid: str) -> bool:
        present = self.document.get(self.uuid_key)
        require(present is None or present.lower() == uuid.lower(), "Cannot reassign uuid.")
        return present is None and self.set(self.uuid_key, uuid)

    def set_location(self, location: str) -> bool:
        return self.set("location", location.rstrip("/")) or location.endswith("/")

    def set_properties(self, updates: dict[str, str]) -> bool:
        is_known = updates.get(_CODEC, "none").lower() in {"none", "gzip"}
        require(is_known, f"The property {_CODEC} must be none or gzip.")
        self.properties.update(updates)
        return bool(updates)

    def remove_properties(self, names: list[str]) -> bool:
        for name in names:
            self.properties.pop(name, None)
        return bool(names)

    def set(self, key: str, value: object) -> bool:
        is_changed = self.document.get(key) != value
        self.document[key] = value
        return is_changed

    def finish(self, previous_uri: str | None) -> tuple[str, ...]:
        """Complete and check the document. Return the earlier metadata files that its properties ask to delete."""
        raise NotImplementedError
