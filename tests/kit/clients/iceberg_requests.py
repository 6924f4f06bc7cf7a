"""Random requests for one Iceberg table or view. Most resemble what engines send; the others are stale, wrong or malformed."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

from tests.kit.clients.iceberg_schemas import (
    ODD_VALUES,
    OTHER_UUID,
    VALUES,
    Schemas,
    document,
    places,
)

UUID = "$uuid"
"""Stands for the UUID that a catalog has assigned."""
FOLDER = "s3://lake/db"
UNKNOWN_FIELD = "x-future"
PROPERTIES = [
    *(
        ("owner", "ann"),
        ("owner", "bob"),
        ("comment", "☕"),
        ("", ""),
        ("write.parquet.compression-codec", "snappy"),
    ),
    *(
        ("write.metadata.previous-versions-max", "2"),
        ("commit.retry.num-retries", "3"),
        ("version.history.num-entries", "2"),
    ),
    *(
        ("replace.drop-dialect.allowed", "TRUE"),
        ("write.metadata.delete-after-commit.enabled", "true"),
    ),
]
ODD_PROPERTIES = [
    *(("write.metadata.previous-versions-max", text) for text in ("0", "-1", "many", "+3", " 3")),
    *(("version.history.num-entries", text) for text in ("0", "1", "few")),
    *(("format-version", text) for text in ("1", "3", "4", "two")),
    *(
        ("commit.retry.num-retries", "-1"),
        ("commit.retry.max-wait-ms", "long"),
        ("uuid", "u"),
        ("current-snapshot-id", "1"),
    ),
    *(
        ("write.metadata.metrics.column.absent", "full"),
        ("write.metadata.metrics.default", "odd"),
        ("encryption.key-id", "k"),
    ),
    *(("write.metadata.compression-codec", text) for text in ("gzip", "zip")),
]
JUNK = [None, None, None, True, -1, 0, 1.5, 2**31, 2**63, "", "7", [], [1], ["a"], {}, {"a": 1}]
REQUIREMENTS = {
    "assert-current-schema-id": ("current-schema-id", "current-schema-id"),
    "assert-last-assigned-field-id": ("last-assigned-field-id", "last-column-id"),
    "assert-last-assigned-partition-id": ("last-assigned-partition-id", "last-partition-id"),
    "assert-default-spec-id": ("default-spec-id", "default-spec-id"),
    "assert-default-sort-order-id": ("default-sort-order-id", "default-sort-order-id"),
}
"""Each with its own field and that of the metadata."""


def update(action: str, **fields: Any) -> dict[str, Any]:
    return document(action=action, **fields)


class Requests(Schemas):
    """The requests of one seed. Each depends on the metadata that the earlier ones have left."""

    def __init__(self, seed: int, now_ms: int) -> None:
        super().__init__(seed)
        self.clock = now_ms - 20_000
        self.kind = "views" if seed % 5 == 0 else "tables"
        self.skews = self.pick([[0]] * 5 + [[0, -15_000, -120_000, 150_000, -(10**9), 10**9]])

    def existing(self, listing: str, key: str) -> Any:
        return self.usually(
            self.pick([one[key] for one in self.table.get(listing, ())] or [77]), 77, -1
        )

    def time(self) -> int:
        self.clock += 1
        return self.clock + self.pick(self.skews)

    def damaged(self, body: Any) -> Any:
        """Sometimes remove, replace, repeat or add one value."""
        body = copy.deepcopy(body)
        if self.chance(2 * self.oddness):
            node, key = self.pick([(n, k) for n, k in places(body) if n is not body or k != "name"])
            how = self.random.randrange(7)
            if how < 2:
                del node[key]
            elif how == 2 and isinstance(node, list):
                node.append(copy.deepcopy(node[key]))
            elif how == 2:
                node[UNKNOWN_FIELD] = "kept"
            elif how == 3 and isinstance(node[key], str) and node[key] != UUID:
                node[key] = node[key].upper()
            else:
                node[key] = copy.deepcopy(self.pick(JUNK))
        return body

    def properties(self) -> dict[str, str]:
        return dict(
            self.usually(self.pick(PROPERTIES), *ODD_PROPERTIES) for _ in self.several(0, 3)
        )

    def location(self) -> Any:
        return self.usually(f"{FOLDER}/{self.pick('ab')}", f"{FOLDER}/a/", "s3://elsewhere/t")

    def creation(self) -> Any:
        version = self.pick([1, 2, 3, 3])
        self.table, self.last_id = {"format-version": version}, self.pick([0, 0, 10])
        self.table["schemas"] = [self.new_schema()]
        body = document(
            name="t",
            schema=self.table["schemas"][0],
            location=self.sometimes(self.location()),
            properties=self.properties(),
        )
        if self.kind == "views":
            return self.damaged(body | document(view_version=self.view_version(0)))
        if version != 2 or self.chance(0.5):
            body["properties"].setdefault("format-version", str(version))
        body |= document(
            partition_spec=self.sometimes(self.spec(), 0.6),
            write_order=self.sometimes(self.order(), 0.5),
        )
        return self.damaged(body | document(stage_create=self.pick([None, False, True])))

    def staged_commit(self, table: Any) -> Any:
        """Return the commit that ends CREATE TABLE AS SELECT."""
        self.table, self.last_id = copy.deepcopy(table), table["last-column-id"]
        updates = [
            update("assign-uuid", uuid=UUID),
            update("upgrade-format-version", format_version=table["format-version"]),
            *(
                update("add-schema", schema=table["schemas"][0]),
                update("set-current-schema", schema_id=-1),
            ),
            *(
                update("add-spec", spec=table["partition-specs"][0]),
                update("set-default-spec", spec_id=-1),
            ),
            *(
                update("add-sort-order", sort_order=table["sort-orders"][0]),
                update("set-default-sort-order", sort_order_id=-1),
            ),
            update("set-location", location=f"{FOLDER}/a"),
            update("set-properties", updates=table["properties"]),
        ]
        if self.chance(2 * self.oddness):
            del updates[self.random.randrange(len(updates))]
        choices: list[Callable[[], list[Any]]] = [list, self.append, self.append, self.table_change]
        updates += self.pick(choices)()
        return self.damaged(
            {
                "requirements": [
                    {"type": "assert-create"},
                    *self.usually([], [self.requirement()]),
                ],
                "updates": updates,
            }
        )

    def commit(self, table: Any) -> Any:
        self.table = copy.deepcopy(table)
        self.last_id = table.get("last-column-id", self.last_id)
        requirements = [self.requirement() for _ in self.several(0, 2)]
        own, other = (
            (self.view_change, self.any_change)
            if self.kind == "views"
            else (self.table_change, self.any_change)
        )
        updates = [one for _ in self.several(1, 3) for one in self.usually(own, other)()]
        if self.chance(self.oddness):
            self.random.shuffle(updates)
        return self.damaged({"requirements": requirements, "updates": updates})

    def foreign_file(self, table: Any) -> Any:
        """Return metadata to register, perhaps as an early writer would have left it."""
        omitted = self.pick(
            [
                (),
                (),
                (self.pick(list(table)),),
                ("schemas", "partition-specs", "sort-orders", "refs", "last-partition-id"),
            ]
        )
        self.oddness = 0.3
        return self.damaged({key: value for key, value in table.items() if key not in omitted}) | {
            "location": f"{FOLDER}/a"
        }

    def requirement(self) -> Any:
        kind = self.pick(
            ["assert-table-uuid", "assert-ref-snapshot-id", "assert-ref-snapshot-id", *REQUIREMENTS]
        )
        kind = self.usually(
            "assert-view-uuid" if self.kind == "views" else kind,
            kind,
            "assert-view-uuid",
            "assert-create",
            "assert-more",
        )
        if kind in REQUIREMENTS:
            name, field = REQUIREMENTS[kind]
            return {"type": kind, name: (self.table.get(field) or 0) + self.usually(0, 1, -1)}
        if kind == "assert-ref-snapshot-id":
            name = self.ref_name()
            return {
                "type": kind,
                "ref": name,
                "snapshot-id": self.usually(self.head(name), None, 77),
            }
        return document(
            type=kind, uuid=self.usually(UUID, OTHER_UUID, UUID.upper()) if "uuid" in kind else None
        )

    def ref_name(self) -> str:
        return self.pick(["main", "main", "main", "audit", "v1"])

    def head(self, name: str) -> Any:
        return self.table.get("refs", {}).get(name, {}).get("snapshot-id")

    def table_change(self) -> list[Any]:
        changes = [self.append] * 4 + [
            self.evolve,
            self.evolve,
            self.repartition,
            self.sort,
            self.clean_up,
            self.common,
            self.keys,
        ]
        if self.table.get("snapshots"):
            changes += [
                self.move_ref,
                self.move_ref,
                self.expire,
                self.expire,
                self.statistics,
                self.statistics,
            ]
        return self.pick(changes)()

    def any_change(self) -> list[Any]:
        """Return updates that may be for the other kind, or lack what they refer to."""
        changes = [
            self.move_ref,
            self.expire,
            self.statistics,
            self.keys,
            self.clean_up,
            self.view_change,
        ]
        change = self.pick([*changes, None])
        return [update("enable-row-lineage")] if change is None else change()

    def append(self) -> list[Any]:
        table, branch = self.table, self.ref_name()
        number = self.usually(
            self.random.getrandbits(62), self.existing("snapshots", "snapshot-id")
        )
        snapshot = document(
            snapshot_id=number,
            parent_snapshot_id=self.usually(self.head(branch), None, 77),
            timestamp_ms=self.time(),
            manifest_list=f"{FOLDER}/a/snap-{number}-{self.clock}.avro",
            summary={
                "operation": self.pick(["append", "overwrite", "replace", "delete"]),
                "added-records": "3",
            },
            schema_id=self.sometimes(self.existing("schemas", "schema-id"), 0.8),
            key_id=self.sometimes("k1", 0.05),
        )
        if self.usually(table["format-version"] > 1, True, False):
            snapshot["sequence-number"] = table["last-sequence-number"] = table.get(
                "last-sequence-number", 0
            ) + self.usually(1, 0, -1, 5)
        if self.usually(table["format-version"] > 2, True, False):
            snapshot |= document(
                first_row_id=table.get("next-row-id", 0) + self.usually(0, -1, 10),
                added_rows=self.pick([0, 3, 1000]),
            )
            table["next-row-id"] = snapshot["first-row-id"] + snapshot["added-rows"]
        if self.chance(self.oddness / 2):
            snapshot["manifests"] = [snapshot.pop("manifest-list")]
        table["snapshots"].append(snapshot)
        updates = [update("add-snapshot", snapshot=snapshot)]
        if self.chance(0.9):
            table["refs"][branch] = document(snapshot_id=number)
            updates.append(
                update("set-snapshot-ref", ref_name=branch, type="branch", snapshot_id=number)
            )
        return updates

    def move_ref(self) -> list[Any]:
        name = self.ref_name()
        if self.chance(0.25):
            return [update("remove-snapshot-ref", ref_name=name)]
        kind = self.usually("tag" if name == "v1" else "branch", "tag", "branch", "twig")
        limits = self.usually(["max_ref_age_ms"] if kind == "tag" else [], []) or [
            "max_ref_age_ms",
            "max_snapshot_age_ms",
            "min_snapshots_to_keep",
        ]
        retention = {limit: self.sometimes(self.usually(5, 0, -1)) for limit in limits}
        return [
            update(
                "set-snapshot-ref",
                ref_name=name,
                type=kind,
                snapshot_id=self.existing("snapshots", "snapshot-id"),
                **retention,
            )
        ]

    def expire(self) -> list[Any]:
        numbers = sorted({self.existing("snapshots", "snapshot-id") for _ in self.several(0, 3)})
        self.table["snapshots"] = [
            one for one in self.table.get("snapshots", ()) if one["snapshot-id"] not in numbers
        ]
        groups = self.pick([[numbers], [[one] for one in numbers]])
        removals = [
            update(f"remove-{what}", snapshot_id=one)
            for one in numbers
            for what in ("statistics", "partition-statistics")
        ]
        return [update("remove-snapshots", snapshot_ids=group) for group in groups] + self.pick(
            [[], removals]
        )

    def statistics(self) -> list[Any]:
        number = self.existing("snapshots", "snapshot-id")
        file = document(
            snapshot_id=number,
            statistics_path=f"{FOLDER}/a/{self.pick('xy')}.stats",
            file_size_in_bytes=90,
        )
        blob = document(
            type="apache-datasketches-theta-v1",
            snapshot_id=number,
            sequence_number=1,
            fields=[1],
            properties=self.sometimes({"ndv": "3"}),
        )
        puffin = file | document(
            file_footer_size_in_bytes=40, blob_metadata=[blob for _ in self.several(0, 2)]
        )
        setting = [
            update(
                "set-statistics",
                snapshot_id=self.sometimes(self.usually(number, 77), 0.5),
                statistics=puffin,
            ),
            update("set-partition-statistics", partition_statistics=file),
        ]
        return [
            self.pick(
                [
                    *setting,
                    *setting,
                    *(
                        update(f"remove-{what}", snapshot_id=number)
                        for what in ("statistics", "partition-statistics")
                    ),
                ]
            )
        ]

    def evolve(self) -> list[Any]:
        fields = copy.deepcopy(
            self.pick([self.current_schema()] * 3 + self.table["schemas"])["fields"]
        )
        how, one = self.usually(self.random.randrange(6), 6), self.pick(fields or [{}])
        if how < 3 or not fields:
            fields.append(self.field())
        elif how == 3:
            fields.remove(one)
        elif how == 4:
            one.update(
                self.pick(
                    [
                        {"name": self.usually(f"r{one['id']}", "c1", "p1000")},
                        {"required": False},
                        {"doc": "new"},
                        {"type": self.type(3)},
                    ]
                )
            )
        elif how == 5:
            fields.reverse()
        elif "write-default" in one:
            one["write-default"] = self.pick(VALUES.get(str(one["type"]), ODD_VALUES))
        schema = self.schema(fields)
        updates = [
            update(
                "add-schema",
                schema=schema,
                last_column_id=self.sometimes(self.usually(self.last_id, 0, 50)),
            )
        ]
        if self.chance(0.85):
            updates.append(
                update(
                    "set-current-schema",
                    schema_id=self.pick([-1, -1, -1, self.existing("schemas", "schema-id")]),
                )
            )
            self.table["schemas"].append(schema | {"schema-id": 50})
            self.table["current-schema-id"] = 50
        return updates

    def repartition(self) -> list[Any]:
        chosen = update(
            "set-default-spec",
            spec_id=self.pick([-1, -1, self.existing("partition-specs", "spec-id")]),
        )
        return [update("add-spec", spec=self.spec()), chosen][: self.pick([1, 2, 2, 2])]

    def sort(self) -> list[Any]:
        chosen = update(
            "set-default-sort-order",
            sort_order_id=self.pick([-1, -1, self.existing("sort-orders", "order-id")]),
        )
        return [update("add-sort-order", sort_order=self.order()), chosen][
            : self.pick([1, 2, 2, 2])
        ]

    def clean_up(self) -> list[Any]:
        action, listing, key, current = self.pick(
            [
                ("remove-schemas", "schemas", "schema-id", "current-schema-id"),
                ("remove-partition-specs", "partition-specs", "spec-id", "default-spec-id"),
            ]
        )
        numbers = {self.existing(listing, key) for _ in self.several(0, 3)} - {
            self.usually(self.table.get(current), None)
        }
        return [{"action": action, f"{key}s": sorted(numbers)}]

    def keys(self) -> list[Any]:
        name = self.pick(["k1", "k2"])
        key = document(
            key_id=name,
            encrypted_key_metadata=self.usually(self.pick(["a2V5", "aw=="]), "aw", "a", "?!"),
        )
        key |= document(encrypted_by_id=self.sometimes("k0"), properties=self.sometimes({"a": "b"}))
        return [
            self.pick(
                [update("add-encryption-key", encryption_key=key)] * 2
                + [update("remove-encryption-key", key_id=name)]
            )
        ]

    def common(self) -> list[Any]:
        """Return an update that applies to tables and views."""
        version = self.table["format-version"]
        higher = version if self.kind == "views" else min(3, version + 1)
        choices = [
            *[update("set-properties", **{self.usually("updates", "updated"): self.properties()})]
            * 3,
            update(
                "remove-properties",
                **{self.usually("removals", "removed"): list(self.properties())},
            ),
            update("set-location", location=self.location()),
            update("assign-uuid", uuid=self.usually(UUID, OTHER_UUID)),
            update("upgrade-format-version", format_version=self.usually(higher, 0, 1, 2, 4, 5)),
        ]
        chosen = self.pick(choices)
        self.table["format-version"] = chosen.get("format-version", version)
        return [chosen]

    def view_version(self, schema_id: int) -> Any:
        dialects = self.usually(
            self.pick([["spark"]] * 4 + [["spark", "trino"], ["Trino", "SPARK"]]),
            [],
            ["hive"],
            ["spark", "Spark"],
        )
        return document(
            version_id=self.pick(
                [1, 1, len(self.table.get("versions", ())) + 1, self.usually(2, 0, 9)]
            ),
            timestamp_ms=self.time(),
            schema_id=schema_id,
            summary=self.pick([{}, {"engine-name": "spark"}]),
            default_catalog=self.sometimes("lake"),
            default_namespace=self.pick([["db"], ["db"], [], ["a", "b"]]),
            representations=[
                document(
                    type=self.usually("sql", "sql", "plan"),
                    sql=f"SELECT {self.pick('12')}",
                    dialect=one,
                )
                for one in dialects
            ],
        )

    def view_change(self) -> list[Any]:
        how = self.random.randrange(6)
        if how < 2:
            return self.common()
        if how == 2:
            return [
                update(
                    "set-current-view-version",
                    view_version_id=self.existing("versions", "version-id"),
                )
            ]
        schemas = [
            update("add-schema", schema=self.usually(self.new_schema(), self.current_schema()))
        ][: how % 2]
        version = self.view_version(-1 if schemas else self.existing("schemas", "schema-id"))
        if self.table.get("versions") and self.chance(0.15):
            version = self.pick(self.table["versions"]) | document(timestamp_ms=self.time())
        chosen = [update("set-current-view-version", view_version_id=-1)][: self.chance(0.85)]
        return [*schemas, update("add-view-version", view_version=version), *chosen]
