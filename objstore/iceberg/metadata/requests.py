"""The updates and requirements of a commit: their parser, and the check of requirements."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest, CommitFailed
from objstore.iceberg.metadata import shapes
from objstore.iceberg.metadata.schemas import read_schema
from objstore.iceberg.metadata.shapes import Int, Long, checked, typed
from objstore.iceberg.metadata.transforms import read_order, read_spec

__all__ = ["Requirement", "Update", "read_requirement", "read_update"]

_Uuid = Annotated[str, Meta(pattern=r"(?ai)\A[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}\Z")]
_VALUES: Final[dict[str, tuple[str, Any]]] = {
    "assign-uuid": ("uuid", _Uuid),
    "upgrade-format-version": ("format-version", Int),
    "set-location": ("location", str),
    "set-properties": ("updates", dict[str, str]),
    "remove-properties": ("removals", list[str]),
    "set-current-schema": ("schema-id", Int),
    "remove-schemas": ("schema-ids", list[Int]),
    "set-default-spec": ("spec-id", Int),
    "remove-partition-specs": ("spec-ids", list[Int]),
    "set-default-sort-order": ("sort-order-id", Int),
    "remove-snapshots": ("snapshot-ids", list[Long]),
    "remove-snapshot-ref": ("ref-name", str),
    "remove-statistics": ("snapshot-id", Long),
    "remove-partition-statistics": ("snapshot-id", Long),
    "remove-encryption-key": ("key-id", str),
    "set-current-view-version": ("view-version-id", Int),
}
"""The field and the type of each action that takes a plain value."""
_OBJECTS: Final[dict[str, tuple[str, Callable[[Any], Json]]]] = {
    "add-schema": ("schema", read_schema),
    "add-spec": ("spec", read_spec),
    "add-sort-order": ("sort-order", read_order),
    **{
        f"{verb}-{name}": (name, partial(checked, shape=shape, subject=name))
        for verb, name, shape in (
            ("add", "snapshot", shapes.Snapshot),
            ("add", "encryption-key", shapes.EncryptionKey),
            ("add", "view-version", shapes.ViewVersion),
            ("set", "statistics", shapes.Statistics),
            ("set", "partition-statistics", shapes.PartitionStatistics),
        )
    },
}
_EARLIER_NAMES: Final = {"updates": "updated", "removals": "removed"}
_ASSERTED: Final = {
    "assert-last-assigned-field-id": ("last-column-id", "last assigned field id"),
    "assert-last-assigned-partition-id": ("last-partition-id", "last assigned partition id"),
    "assert-current-schema-id": ("current-schema-id", "current schema"),
    "assert-default-spec-id": ("default-spec-id", "default partition spec"),
    "assert-default-sort-order-id": ("default-sort-order-id", "default sort order"),
}
"""The field of the metadata that a requirement compares, and Java's words for it."""


class Update(NamedTuple):
    """An action with its checked argument."""

    action: str
    value: Any


def read_update(update: Json) -> Update:
    action = typed(update.get("action"), str, "action").lower()
    if action in _VALUES:
        name, kind = _VALUES[action]
        value = update[name] if name in update else update.get(_EARLIER_NAMES.get(name, name))
        return Update(action, typed(value, kind, f"{name} of {action}"))
    if action in _OBJECTS:
        name, read = _OBJECTS[action]
        return Update(action, read(update.get(name)))
    if action == "set-snapshot-ref":
        typed(update.get("ref-name"), str, "ref-name")
        return Update(action, checked(update, shapes.Ref, action))
    raise BadRequest(f"The update {action[:100]!r} is not supported.")


class Requirement(NamedTuple):
    """A condition of a commit."""

    type: str
    expected: Any = None
    ref: str = ""

    def check(self, document: Json) -> None:
        if problem := self._problem(document):
            raise CommitFailed(f"Requirement failed: {problem}")

    def _problem(self, document: Json) -> str | None:
        expected = self.expected
        if self.type == "assert-create":
            return "table already exists"
        if self.type.endswith("-uuid"):
            found = document.get(self.type.removeprefix("assert-")) or ""
            subject = "view UUID" if "view" in self.type else "UUID"
            problem = f"{subject} does not match: expected {found} != {expected}"
            return None if found.lower() == expected.lower() else problem
        if self.type in _ASSERTED:
            name, subject = _ASSERTED[self.type]
            problem = f"{subject} changed: expected id {expected} != {document[name]}"
            return None if document[name] == expected else problem
        return self._ref_problem(document["refs"].get(self.ref))

    def _ref_problem(self, ref: Json | None) -> str | None:
        if (ref and ref["snapshot-id"]) == self.expected:
            return None
        if ref is None:
            return f"branch or tag {self.ref} is missing, expected {self.expected}"
        if self.expected is None:
            return f"{ref['type']} {self.ref} was created concurrently"
        return f"{ref['type']} {self.ref} has changed: expected id {self.expected} != {ref['snapshot-id']}"


def read_requirement(requirement: Json, *, is_view: bool) -> Requirement:
    kind = typed(requirement.get("type"), str, "type of a requirement").lower()
    if kind == ("assert-view-uuid" if is_view else "assert-table-uuid"):
        return Requirement(kind, typed(requirement.get("uuid"), str, kind))
    if not is_view:
        if kind == "assert-create":
            return Requirement(kind)
        if kind in _ASSERTED:
            return Requirement(
                kind, typed(requirement.get(kind.removeprefix("assert-")), Int, kind)
            )
        if kind == "assert-ref-snapshot-id":
            expected = typed(requirement.get("snapshot-id"), Long | None, kind)
            return Requirement(kind, expected, typed(requirement.get("ref"), str, kind))
    subject = "view" if is_view else "table"
    raise BadRequest(f"The requirement {kind[:100]!r} is not supported for a {subject}.")
