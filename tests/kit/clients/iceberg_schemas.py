"""Random Iceberg schemas, partition specs and sort orders, of which a few are invalid."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

OTHER_UUID = "0f0e0d0c-0b0a-4908-8706-050403020100"
VALUES: dict[str, list[Any]] = {
    "boolean": [True, False],
    "int": [0, -7, 2**31 - 1],
    "long": [1, 2**40],
    "float": [1.5, -0.25],
    "double": [2.5, 1e100],
    "decimal(9, 2)": ["1.50", "-0.01"],
    "decimal(38,0)": ["12"],
    "date": ["2024-02-29"],
    "time": ["10:11:12", "10:11:12.000123"],
    "timestamp": ["2024-01-02T03:04:05", "2024-01-02T03:04:05.000006"],
    "timestamptz": ["2024-01-02T03:04:05+00:00", "2024-01-02T03:04:05.000Z"],
    "string": ["", "tea ☕"],
    "uuid": [OTHER_UUID],
    "fixed[2]": ["00ff", "A1B2"],
    "binary": ["", "c0ffee"],
}
"""The types of all format versions, with valid defaults."""
V3_VALUES: dict[str, list[Any]] = {
    "timestamp_ns": ["2024-01-02T03:04:05.000000007"],
    "timestamptz_ns": ["2024-01-02T03:04:05.000000007+00:00"],
    **{name: [] for name in ("variant", "unknown", "geometry", "geometry(srid:3857)", "geography")},
    "geography(srid:4269, karney)": [],
}
ODD_TYPES = [
    "LONG",
    "decimal(39, 1)",
    "decimal( 9 , 2 )",
    "fixed[ 2 ]",
    "fixed",
    "varchar",
    "struct",
    "geography(a, b)",
]
ODD_VALUES = [
    1,
    2**31,
    1.0,
    "1",
    "1.5",
    "abc",
    "2023-02-29",
    "20240229",
    "25:00:00",
    "2024-01-02 03:04:05",
    "2024-01-02T03:04:05+01:00",
    {},
]
TRANSFORMS = {
    "identity": ("",),
    "void": ("",),
    "bucket[4]": ("int", "long", "decimal", "date", "time", "string", "uuid", "fixed", "binary"),
    "truncate[3]": ("int", "long", "decimal", "string", "binary"),
    **dict.fromkeys(("year", "month", "day"), ("date", "timestamp")),
    "hour": ("timestamp",),
}
"""Transforms, with the prefixes of the types to which they apply."""
ODD_TRANSFORMS = [
    *TRANSFORMS,
    "bucket[0]",
    "truncate[0]",
    "bucket",
    "Bucket[04]",
    "DAY",
    "zorder",
    "bucket[4294967296]",
]


def document(**fields: Any) -> dict[str, Any]:
    return {name.replace("_", "-"): value for name, value in fields.items() if value is not None}


def places(node: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the container and the key of each value in a JSON document."""
    if isinstance(node, dict | list):
        for key in list(node) if isinstance(node, dict) else range(len(node)):
            yield node, key
            yield from places(node[key])


def columns(schema: Any) -> list[tuple[int, Any]]:
    """Return the ID and type of each field, element, key and value."""
    types = {"id": "type", "element-id": "element", "key-id": "key", "value-id": "value"}
    return [(node[key], node[types[key]]) for node, key in places(schema) if key in types]


class Schemas:
    """Seeded choices for the metadata in `table`. `oddness` is the share of those that are unusual or wrong."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.oddness = self.pick([0.01, 0.04, 0.1])
        self.table: Any = {}
        self.last_id = 0

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def usually(self, value: Any, *others: Any) -> Any:
        return self.pick(others) if self.chance(self.oddness) else value

    def sometimes(self, value: Any, share: float = 0.3) -> Any:
        return value if self.chance(share) else None

    def several(self, low: int, high: int) -> range:
        return range(self.random.randint(low, high))

    def new_id(self) -> int:
        self.last_id += 1
        return self.last_id if self.chance(1 - self.oddness / 8) else 1

    def type(self, depth: int) -> Any:
        shape = self.random.randrange(14 if depth < 3 else 11)
        if shape == 11:
            return document(
                type="struct", fields=[self.field(depth + 1) for _ in self.several(0, 2)]
            )
        if shape == 12:
            return document(
                type="list",
                element_id=self.new_id(),
                element=self.type(depth + 1),
                element_required=self.chance(0.3),
            )
        if shape == 13:
            key = document(key_id=self.new_id(), key=self.type(depth + 2))
            return document(
                type="map",
                **key,
                value_id=self.new_id(),
                value=self.type(depth + 1),
                value_required=self.chance(0.3),
            )
        if self.chance(self.oddness / 3):
            return self.pick([*ODD_TYPES, *V3_VALUES])
        return self.pick([*VALUES, *(V3_VALUES if self.table["format-version"] >= 3 else ())])

    def field(self, depth: int = 0) -> Any:
        number, kind = self.new_id(), self.type(depth)
        name = self.usually(f"c{number}", "c1", "C1", "c1.c2", "element", "p1000", "a b", "")
        field = document(
            id=number,
            name=name,
            type=kind,
            required=self.chance(0.3),
            doc=self.sometimes("a note", 0.1),
        )
        values = (VALUES | V3_VALUES).get(str(kind))
        for key in ("initial-default", "write-default"):
            if self.chance(
                0.25 if values and self.table["format-version"] >= 3 else self.oddness / 4
            ):
                field[key] = self.usually(self.pick(values or ODD_VALUES), *ODD_VALUES)
        return field

    def schema(self, fields: list[Any]) -> Any:
        keys = [
            one["id"]
            for one in fields
            if one["required"] and one["type"] in ("int", "long", "string", "uuid")
        ]
        keys = self.usually(self.sometimes(keys), [self.random.randint(1, self.last_id + 1)])
        return document(
            type="struct",
            schema_id=self.sometimes(self.random.randrange(4), 0.8),
            fields=fields,
            identifier_field_ids=keys,
        )

    def new_schema(self) -> Any:
        return self.schema([self.field() for _ in self.several(self.usually(1, 0), 4)])

    def current_schema(self) -> Any:
        schemas = self.table["schemas"]
        return next(
            (one for one in schemas if one.get("schema-id") == self.table.get("current-schema-id")),
            schemas[-1],
        )

    def sources(self) -> list[dict[str, Any]]:
        """Return up to three columns with a transform for each."""
        schema, found = self.current_schema(), []
        plain = [
            (one["id"], one["type"]) for one in schema["fields"] if isinstance(one["type"], str)
        ]
        for number, kind in self.random.sample(plain, min(len(plain), self.random.randrange(4))):
            transform = self.pick(
                [name for name, types in TRANSFORMS.items() if kind.startswith(types)]
            )
            source = self.usually(number, 99, *(one for one, _ in columns(schema)))
            found.append(
                document(source_id=source, transform=self.usually(transform, *ODD_TRANSFORMS))
            )
        return found

    def spec(self) -> Any:
        first = (
            1000
            if self.table["format-version"] == 1
            else self.table.get("last-partition-id", 999) + 1
        )
        fields, has_ids = self.sources(), self.chance(0.9)
        for number, one in enumerate(fields, first):
            name = f"c{one['source-id']}" if self.chance(0.3) else f"p{number}"
            one.update(
                document(
                    name=self.usually(name, "c1", "p1000", ""),
                    field_id=self.usually(number, 1000, 5) if has_ids else None,
                )
            )
        return self.pick(
            [document(spec_id=self.random.randrange(3), fields=fields)] * 4
            + self.table.get("partition-specs", [])[-2:]
        )

    def order(self) -> Any:
        fields = [
            one
            | document(
                direction=self.pick(["asc", "desc"]),
                null_order=self.pick(["nulls-first", "nulls-last"]),
            )
            for one in self.sources()
        ]
        order = document(
            order_id=self.usually(self.random.randint(1, 3) if fields else 0, 0, 1), fields=fields
        )
        return self.pick([order] * 4 + self.table.get("sort-orders", [])[-2:])
