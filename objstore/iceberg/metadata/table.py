"""The updates of a table."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final
from uuid import uuid4

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import CommitFailed
from objstore.iceberg.metadata import history, shapes, transforms
from objstore.iceberg.metadata.builder import Builder, Versions, by_key, integer_property
from objstore.iceberg.metadata.schemas import Columns, require_format_version
from objstore.iceberg.metadata.shapes import require, typed
from objstore.iceberg.metadata.transforms import FIRST_FIELD_ID

__all__ = ["MAIN", "TableBuilder", "empty_table"]

MAIN: Final = "main"
_VERSIONS: Final = (1, 2, 3)
_LISTS: Final = {
    "snapshots": "snapshot-id",
    "statistics": "snapshot-id",
    "partition-statistics": "snapshot-id",
    "encryption-keys": "key-id",
}


def empty_table(version: int, location: str, now_ms: int) -> Json:
    _require_supported(version)
    zeros = ("last-sequence-number", "last-column-id", "next-row-id")
    defaults = ("current-schema-id", "default-spec-id", "default-sort-order-id")
    return {
        "format-version": version,
        "location": location,
        "last-updated-ms": now_ms,
        "last-partition-id": FIRST_FIELD_ID - 1,
        **dict.fromkeys((*zeros, *defaults), 0),
        **{name: [] for name in ("schemas", "partition-specs", "sort-orders")},
    }


def _require_supported(version: object) -> None:
    require(
        version in _VERSIONS, f"Table format version {version} is not supported. Use 1, 2 or 3."
    )


def _completed(table: Json) -> Json:
    """Check the shape of a document, and add the fields that earlier format versions omit."""
    version = table.get("format-version")
    _require_supported(version)
    if version != 3:
        table["next-row-id"] = 0
    if version == 1:
        table["last-sequence-number"] = 0
        if "schemas" not in table:
            schema = typed(table.get("schema"), Json, "schema")
            table |= {"schemas": [schema], "current-schema-id": schema.get("schema-id") or 0}
        if "partition-specs" not in table:
            spec = {"spec-id": 0, "fields": table.get("partition-spec")}
            table |= {"partition-specs": [spec], "default-spec-id": 0}
        if "sort-orders" not in table:
            table |= {"sort-orders": [{"order-id": 0, "fields": []}], "default-sort-order-id": 0}
        if table.get("last-partition-id") is None:
            table["last-partition-id"] = FIRST_FIELD_ID - 1
    checked: Json = typed(table, shapes.Table, "table metadata")
    return checked


class TableBuilder(Builder):
    """Applies updates to table metadata."""

    uuid_key = "table-uuid"

    def __init__(self, document: Json, now_ms: int) -> None:
        super().__init__(_completed(document), now_ms)
        specs = list(map(transforms.read_spec, document["partition-specs"]))
        self.specs = Versions(specs, "spec-id", transforms.content_of)
        self.orders = Versions(document["sort-orders"], "order-id", transforms.content_of)
        self._lists = {name: by_key(document.get(name, ()), key) for name, key in _LISTS.items()}
        self.snapshots = self._lists["snapshots"]
        self.refs: dict[str, Json] = document.setdefault("refs", {})
        if (current := document.get("current-snapshot-id")) not in {None, -1}:
            self.refs.setdefault(MAIN, {"snapshot-id": current, "type": "branch"})
        self._refs_of = defaultdict[int, set[str]](set)
        for name, ref in self.refs.items():
            self._refs_of[ref["snapshot-id"]].add(name)
        self._log: list[Json] = document.setdefault("snapshot-log", [])
        self._added: set[int] = set()
        self._has_removed = False
        self._columns: dict[int, tuple[Json, Columns]] = {}
        for spec in specs:
            self._note_partition_ids(spec)

    @property
    def version(self) -> int:
        return int(self.document["format-version"])

    def columns(self) -> Columns:
        """Return the index of the current schema."""
        schema = self.schemas.get(self.document["current-schema-id"])
        if id(schema) not in self._columns:
            self._columns[id(schema)] = schema, Columns(schema)
        return self._columns[id(schema)][1]

    def upgrade_format_version(self, version: int) -> bool:
        _require_supported(version)
        require(version >= self.version, f"Cannot downgrade v{self.version} table to v{version}")
        return self.set("format-version", version)

    def add_schema(self, schema: Json) -> bool:
        columns = Columns(schema)
        require_format_version(columns, self.version)
        has_grown = self.set(
            "last-column-id", max(self.document["last-column-id"], 0, *columns.by_id)
        )
        return self.schemas.add(schema) is not None or has_grown

    def set_current_schema(self, number: int) -> bool:
        schema = self.schemas.get(self.schemas.resolve(number))
        return self.set("current-schema-id", schema["schema-id"])

    def remove_schemas(self, numbers: list[int]) -> bool:
        return self.schemas.remove(numbers, self.document["current-schema-id"])

    def add_spec(self, spec: Json) -> bool:
        transforms.require_spec_fits(spec, self.columns())
        if self.specs.add(spec) is None:
            return False
        ids = [field["field-id"] for field in spec["fields"]]
        require(len(set(ids)) == len(ids), "Invalid partition spec: a field-id is repeated.")
        require(
            self.version > 1 or ids == list(range(FIRST_FIELD_ID, FIRST_FIELD_ID + len(ids))),
            "Spec does not use sequential IDs that are required in v1.",
        )
        self._note_partition_ids(spec)
        return True

    def _note_partition_ids(self, spec: Json) -> None:
        ids = (field["field-id"] for field in spec["fields"])
        self.set("last-partition-id", max([self.document["last-partition-id"], *ids]))

    def set_default_spec(self, number: int) -> bool:
        return self.set("default-spec-id", self.specs.resolve(number))

    def remove_partition_specs(self, numbers: list[int]) -> bool:
        return self.specs.remove(numbers, self.document["default-spec-id"])

    def add_sort_order(self, order: Json) -> bool:
        transforms.require_order_fits(order, self.columns())
        exactly = None if order["fields"] else 0
        return self.orders.add(order, at_least=1, exactly=exactly) is not None

    def set_default_sort_order(self, number: int) -> bool:
        return self.set("default-sort-order-id", self.orders.resolve(number))

    def add_snapshot(self, snapshot: Json) -> bool:
        table, snapshot_id = self.document, snapshot["snapshot-id"]
        require(self.schemas.by_id, "Attempting to add a snapshot before a schema is added")
        require(snapshot_id != -1, "The snapshot ID -1 is reserved for a table without snapshots.")
        require(snapshot_id not in self.snapshots, f"Snapshot already exists for id: {snapshot_id}")
        number, last = snapshot.get("sequence-number", 0), table["last-sequence-number"]
        require(self.version > 1 or number == 0, f"Sequence number must be 0 in v1: {number}")
        # A commit to another branch can take the numbers. After a conflict, the client retries with new ones.
        if self.version > 1 and number < last + ("parent-snapshot-id" in snapshot):
            raise CommitFailed(
                f"Cannot add snapshot with sequence number {number} older than last sequence number {last}"
            )
        if self.version >= 3:
            require("manifest-list" in snapshot, "Cannot add a snapshot: v3 needs a manifest-list")
            require("first-row-id" in snapshot, "Cannot add a snapshot: first-row-id is null")
            if (first := snapshot["first-row-id"]) < table["next-row-id"]:
                raise CommitFailed(
                    f"Cannot add a snapshot, first-row-id is behind table next-row-id: {first} < {table['next-row-id']}"
                )
            table["next-row-id"] += snapshot["added-rows"]
        if snapshot.get("summary"):
            snapshot = snapshot | {"summary": {"operation": "overwrite"} | snapshot["summary"]}
        else:
            snapshot = {name: value for name, value in snapshot.items() if name != "summary"}
        table["last-sequence-number"] = number
        self.snapshots[snapshot_id] = snapshot
        self._added.add(snapshot_id)
        return True

    def remove_snapshots(self, snapshot_ids: list[int]) -> bool:
        removed = [one for one in snapshot_ids if self.snapshots.pop(one, None)]
        for snapshot_id in removed:
            self.remove_statistics(snapshot_id)
            self.remove_partition_statistics(snapshot_id)
            for name in tuple(self._refs_of[snapshot_id]):
                self.remove_snapshot_ref(name)
            self._has_removed = True
        return bool(removed)

    def set_snapshot_ref(self, update: Json) -> bool:
        name, snapshot_id = update["ref-name"], update["snapshot-id"]
        ref = {key: value for key, value in update.items() if key not in {"action", "ref-name"}}
        ref["type"] = ref["type"].lower()
        present = self.refs.get(name, {})
        if all(present.get(key) == ref.get(key) for key in shapes.Ref.__struct_encode_fields__):
            return False
        require(
            snapshot_id in self.snapshots, f"Cannot set {name} to unknown snapshot: {snapshot_id}"
        )
        self.remove_snapshot_ref(name)
        self.refs[name] = ref
        self._refs_of[snapshot_id].add(name)
        if name == MAIN:
            is_new = snapshot_id in self._added
            time_ms = self.snapshots[snapshot_id]["timestamp-ms"] if is_new else self.now_ms
            self._log.append({"timestamp-ms": time_ms, "snapshot-id": snapshot_id})
        return True

    def remove_snapshot_ref(self, name: str) -> bool:
        if (ref := self.refs.pop(name, None)) is not None:
            self._refs_of[ref["snapshot-id"]].remove(name)
        return ref is not None

    def set_statistics(self, file: Json) -> bool:
        self._lists["statistics"][file["snapshot-id"]] = file
        return True

    def remove_statistics(self, snapshot_id: int) -> bool:
        return self._lists["statistics"].pop(snapshot_id, None) is not None

    def set_partition_statistics(self, file: Json) -> bool:
        self._lists["partition-statistics"][file["snapshot-id"]] = file
        return True

    def remove_partition_statistics(self, snapshot_id: int) -> bool:
        return self._lists["partition-statistics"].pop(snapshot_id, None) is not None

    def add_encryption_key(self, key: Json) -> bool:
        is_new = key["key-id"] not in self._lists["encryption-keys"]
        self._lists["encryption-keys"].setdefault(key["key-id"], key)
        return is_new

    def remove_encryption_key(self, key_id: str) -> bool:
        return self._lists["encryption-keys"].pop(key_id, None) is not None

    def require_loadable(self) -> None:
        """Check the references between the parts of the metadata, as Java does when it loads a table."""
        table, columns = self.document, self.columns()
        default = self.specs.get(table["default-spec-id"])
        for spec in self.specs.listed():
            transforms.require_spec_fits(spec, columns, is_used=spec is default)
        transforms.require_order_fits(self.orders.get(table["default-sort-order-id"]), columns)
        for name, ref in self.refs.items():
            is_found = ref["snapshot-id"] in self.snapshots and (name, ref["snapshot-id"]) != (
                MAIN,
                -1,
            )
            require(is_found, f"The snapshot of the reference {name} does not exist.")

    def finish(self, previous_uri: str | None) -> tuple[str, ...]:
        table = self.document
        if not self.specs.by_id:
            self.add_spec({"fields": []})
        if not self.orders.by_id:
            self.add_sort_order({"fields": []})
        self.require_loadable()
        table["table-uuid"] = table.get("table-uuid") or str(uuid4())
        table["schemas"], table["sort-orders"] = self.schemas.listed(), self.orders.listed()
        table["partition-specs"] = self.specs.listed()
        table |= {name: list(found.values()) for name, found in self._lists.items()}
        table["snapshot-log"] = self._finished_snapshot_log()
        obsolete = self._log_previous_file(previous_uri)
        table["last-updated-ms"] = self.now_ms
        history.put_in_order(table)
        typed(table["next-row-id"], shapes.Long, "next-row-id")
        for name, value in self._optional_fields().items():
            table[name] = value
            if value is None:
                del table[name]
        return obsolete

    def _optional_fields(self) -> dict[str, Any]:
        table, is_first = self.document, self.version == 1
        spec = self.specs.get(table["default-spec-id"])
        return {
            "current-snapshot-id": self.refs.get(MAIN, {}).get("snapshot-id"),
            "schema": self.schemas.get(table["current-schema-id"]) if is_first else None,
            "partition-spec": spec["fields"] if is_first else None,
            "last-sequence-number": None if is_first else table["last-sequence-number"],
            "next-row-id": table["next-row-id"] if self.version >= 3 else None,
            "encryption-keys": table["encryption-keys"] or None,
        }

    def _finished_snapshot_log(self) -> list[Json]:
        """Omit the snapshots that this commit has both added and superseded, because they were never current."""
        log = self._log
        if self._has_removed:
            log = history.after_last_gap(log, "snapshot-id", self.snapshots)
        superseded = self._added - {self.refs.get(MAIN, {}).get("snapshot-id")}
        log = [entry for entry in log if entry["snapshot-id"] not in superseded]
        history.require_correct_clock(log, self._added, self.now_ms)
        return log

    def _log_previous_file(self, uri: str | None) -> tuple[str, ...]:
        log = self.document.setdefault("metadata-log", [])
        if uri is None:
            return ()
        kept = max(
            1, integer_property(self.properties, "write.metadata.previous-versions-max", 100)
        )
        log.append({"timestamp-ms": self.document["last-updated-ms"], "metadata-file": uri})
        dropped, log[:] = log[:-kept], log[-kept:]
        deletes = self.properties.get("write.metadata.delete-after-commit.enabled", "")
        return tuple(entry["metadata-file"] for entry in dropped if deletes.lower() == "true")
