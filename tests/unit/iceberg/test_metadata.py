"""Updates of table metadata. `tests/clients` compares random ones with Iceberg's Java library."""

from __future__ import annotations

import json
import sys

import pytest

from objstore.iceberg.documents import CommitTable, CreateTable, CreateView, parse
from objstore.iceberg.errors import BadRequest, CommitFailed, IllegalArgument
from objstore.iceberg.metadata import commits
from objstore.iceberg.metadata.stored import served

NOW = 1_750_000_000_000


def column(number, kind, **more):
    return {"id": number, "name": f"c{number}", "type": kind, "required": False} | more


def created(*fields, version=2, **more):
    schema = {"type": "struct", "fields": list(fields or [column(1, "long")])}
    request = CreateTable("t", schema, properties={"format-version": str(version)}, **more)
    return json.loads(commits.create_table(request, "s3://box/t", NOW).document)


def committed(table, *updates, now=NOW):
    data, request = json.dumps(table).encode(), CommitTable(list(updates), [])
    return json.loads(
        commits.apply_commit(request, data, "s3://box/t/0", now, is_view=False).document
    )


def update(action, **fields):
    return {"action": action} | {name.replace("_", "-"): one for name, one in fields.items()}


def append(number, time_ms=NOW, more=None):
    snapshot = {"snapshot-id": number, "sequence-number": number, "timestamp-ms": time_ms}
    snapshot |= {"manifest-list": f"s3://box/t/{number}.avro"} | (more or {})
    ref = update("set-snapshot-ref", ref_name="main", type="branch", snapshot_id=number)
    return update("add-snapshot", snapshot=snapshot), ref


def evolve(*fields):
    schema = {"type": "struct", "fields": list(fields)}
    return update("add-schema", schema=schema), update("set-current-schema", schema_id=-1)


def test_a_new_table_numbers_siblings_before_their_children():
    struct = {"type": "struct", "fields": [column(30, "DECIMAL(9,2)")]}
    listed = {"type": "list", "element-id": 20, "element": struct, "element-required": True}
    spec = {"fields": [{"source-id": 40, "field-id": 7, "name": "d", "transform": "Day"}]}
    table = created(column(10, listed), column(40, "date"), partition_spec=spec)
    first, second = table["schemas"][0]["fields"]
    assert (first["id"], second["id"], first["type"]["element-id"]) == (1, 2, 3)
    assert first["type"]["element"]["fields"] == [column(30, "decimal(9, 2)", id=4)]
    fields = table["partition-specs"][0]["fields"]
    assert fields == [{"source-id": 2, "field-id": 1000, "name": "d", "transform": "day"}]


def test_unknown_fields_are_kept_and_nulls_are_not():
    table = created(column(1, "long", vendor=1, doc=None)) | {"vendor": {"a": None}}
    table = committed(table, *append(1, more={"vendor": [2], "parent-snapshot-id": None}))
    assert table["vendor"] == {"a": None}
    assert table["schemas"][0]["fields"] == [column(1, "long", vendor=1)]
    assert table["snapshots"] == [append(1, more={"vendor": [2]})[0]["snapshot"]]


@pytest.mark.parametrize(
    "field",
    [
        *(
            column(2, kind)
            for kind in ("variant", "timestamp_ns", "unknown", "geometry(srid:3857)")
        ),
        column(
            2, {"type": "list", "element-id": 3, "element": "variant", "element-required": False}
        ),
        column(2, "int", **{"initial-default": 5}),
    ],
)
def test_new_types_and_initial_defaults_need_version_3(field):
    with pytest.raises(BadRequest, match="until v3"):
        committed(created(), *evolve(field))
    table = committed(created(), update("upgrade-format-version", format_version=3), *evolve(field))
    assert (table["schemas"][1]["fields"], table["next-row-id"]) == ([field], 0)


@pytest.mark.parametrize(
    ("kind", "valid", "invalid"),
    [
        ("int", -(2**31), 2**31),
        ("long", 1, True),
        ("double", 0.5, "0.5"),
        ("decimal(9, 2)", "1.50", "1.5"),
        ("date", "2024-02-29", "2023-02-29"),
        ("timestamptz", "2024-01-01T10:00:00+00:00", "2024-01-01T10:00:00+01:00"),
        ("timestamp_ns", "2024-01-01T10:00:00.123456789", "2024-01-01 10:00:00"),
        ("fixed[2]", "0aFF", "0a"),
    ],
)
def test_a_default_has_the_type_of_its_column(kind, valid, invalid):
    field = column(1, kind, **{"write-default": valid})
    assert created(field, version=3)["schemas"][0]["fields"] == [field]
    with pytest.raises(BadRequest, match="Invalid default"):
        created(field | {"write-default": invalid}, version=3)


def test_row_ids_are_counted_and_never_given_twice():
    table = committed(created(version=3), *append(1, more={"first-row-id": 0, "added-rows": 7}))
    assert table["next-row-id"] == 7
    with pytest.raises(CommitFailed, match="first-row-id"):
        committed(table, *append(2, more={"first-row-id": 6, "added-rows": 1}))
    with pytest.raises(BadRequest, match="first-row-id"):
        committed(table, *append(2))


def test_a_snapshot_with_another_parent_is_not_taken_for_a_repeated_commit():
    table = committed(created(), *append(1), *append(2))
    with pytest.raises(BadRequest, match="already exists"):
        committed(table, *append(2, more={"parent-snapshot-id": 1}))


def test_a_stored_schema_with_a_null_id_is_the_first():
    table = committed(created(), *evolve(column(2, "long")))
    table["schemas"][0]["schema-id"] = None
    assert [one["schema-id"] for one in committed(table, *append(1))["schemas"]] == [0, 1]


def test_an_optional_field_of_version_1_is_checked_if_it_is_present():
    table = created(version=1) | {"last-partition-id": {}}
    with pytest.raises(BadRequest, match="last-partition-id"):
        commits.registered(json.dumps(table).encode(), is_view=False)


def test_a_schema_must_fit_every_partition_spec():
    spec = {"fields": [{"source-id": 1, "name": "b", "transform": "bucket[4]"}]}
    table = created(partition_spec=spec)
    with pytest.raises(BadRequest, match="Cannot find source column"):
        committed(table, *evolve(column(2, "long")))
    table = committed(table, update("add-spec", spec={}), update("set-default-spec", spec_id=-1))
    with pytest.raises(BadRequest, match="name of a column"):
        committed(table, *evolve(column(1, "long"), column(2, "long", name="b")))
    assert committed(table, *evolve(column(2, "long")))["current-schema-id"] == 1


@pytest.mark.parametrize(("seconds", "problem"), [(-61, "61 s older"), (61, "61 s ahead")])
def test_a_snapshot_from_a_wrong_clock_is_rejected(seconds, problem):
    table = committed(created(), *append(1))
    with pytest.raises(BadRequest, match=problem):
        committed(table, *append(2, NOW + seconds * 1000))
    assert committed(table, *append(2, NOW + seconds * 900))["current-snapshot-id"] == 2


@pytest.mark.parametrize(("entry", "skew_ms"), [(0, 600_000), (1, -600_000)])
def test_times_that_are_already_stored_out_of_order_are_repaired(entry, skew_ms):
    table = committed(committed(created(), *append(1)), *append(2))
    table["snapshot-log"][entry]["timestamp-ms"] += skew_ms
    loaded = json.loads(served(json.dumps(table).encode(), ""))
    for repaired in (loaded, committed(loaded, *append(3))):
        times = {entry["timestamp-ms"] for entry in repaired["snapshot-log"]}
        assert times == {max(NOW, NOW + skew_ms)} == {repaired["last-updated-ms"]}


def test_the_work_of_a_commit_is_linear():
    """Each snapshot has a tag, statistics and a schema, and each of those is removed by an update of its own."""

    def steps(count):
        numbers, calls = range(1, count + 1), []
        added, removed = [], []
        for n in numbers:
            file = {"snapshot-id": n, "statistics-path": "s", "file-size-in-bytes": 1}
            added += [*append(n), *evolve(column(n + 1, "int"))]
            added += [update("set-snapshot-ref", ref_name=f"t{n}", type="tag", snapshot_id=n)]
            added += [update("set-partition-statistics", partition_statistics=file)]
            removed += [update("remove-snapshots", snapshot_ids=[n])]
            removed += [update("remove-partition-statistics", snapshot_id=n)]
            removed += [update("remove-schemas", schema_ids=[n - 1])]

        def note(frame, *_):
            if not frame.f_globals.get("__name__", "").startswith("objstore.iceberg"):
                return None  # Such as the finalizers of other tests' garbage.
            calls.append(None)
            return note

        previous = sys.gettrace()
        sys.settrace(note)
        try:
            table = committed(committed(created(), *added), *removed)
        finally:
            sys.settrace(previous)
        assert not any(table[name] for name in ("snapshots", "refs", "partition-statistics"))
        return len(calls)

    assert 3 < steps(200) / steps(50) < 4.2


def test_a_commit_needs_no_requirements_and_a_creation_no_other_requirement():
    data = json.dumps(created()).encode()
    request = parse(b'{"updates": []}', CommitTable)
    assert commits.apply_commit(request, data, "", NOW, is_view=False) is None
    mixed = [{"type": "assert-create"}, {"type": "assert-default-spec-id", "default-spec-id": 0}]
    with pytest.raises(BadRequest, match="no other requirement"):
        commits.is_creation(CommitTable([], mixed))


def test_a_creation_takes_numbers_and_booleans_as_properties():
    properties = {"format-version": 1, "a": True, "write.metadata.previous-versions-max": "many"}
    body = json.dumps({"name": "t", "schema": created()["schemas"][0], "properties": properties})
    table = json.loads(commits.create_table(parse(body.encode(), CreateTable), "", NOW).document)
    assert (table["format-version"], table["properties"]["a"]) == (1, "true")


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (update("set-properties", updates={"write.metadata.compression-codec": "zip"}), "gzip"),
        (append(-1)[0], "reserved"),
        (update("add-spec", spec={"spec-id": "1", "fields": []}), "spec-id"),
        (
            append(
                1, more={"manifest-list": None, "manifests": [], "first-row-id": 0, "added-rows": 0}
            )[0],
            "manifest-list",
        ),
        (
            evolve(column(2, {"type": "struct", "fields": [column(3, "int")]}, name="n" * 1022))[0],
            "1,024",
        ),
    ],
)
def test_an_invalid_update_is_rejected(change, problem):
    with pytest.raises(BadRequest, match=problem):
        committed(created(version=3), change)


@pytest.mark.parametrize(
    ("kind", "first", "same", "other"),
    [
        ("binary", "0aff", "0AFF", "0aff00"),
        (
            "timestamptz",
            "2024-01-01T10:00:00.000Z",
            "2024-01-01T10:00:00+00:00",
            "2024-01-01T10:00:00.1Z",
        ),
        ("string", "a", "a", "A"),
    ],
)
def test_the_spelling_of_a_default_makes_no_new_schema(kind, first, same, other):
    fields = [column(1, kind, **{"write-default": one}) for one in (first, same, other)]
    table = committed(created(fields[0]), *evolve(fields[1]), *evolve(fields[2]))
    assert [one["fields"] for one in table["schemas"]] == [[fields[0]], [fields[2]]]


def test_an_unknown_field_does_not_move_a_branch():
    added, ref = append(1)
    assert len(committed(created(), added, ref | {"vendor": 1}, ref)["snapshot-log"]) == 1


def test_a_repeated_dialect_has_the_error_type_that_java_expects():
    query = {"type": "sql", "sql": "SELECT 1", "dialect": "spark"}
    version = {"version-id": 1, "schema-id": 0, "timestamp-ms": NOW, "summary": {}}
    version |= {"default-namespace": [], "representations": [query, query]}
    with pytest.raises(IllegalArgument, match="multiple queries"):
        commits.create_view(CreateView("v", created()["schemas"][0], version), "", NOW)


@pytest.mark.parametrize(
    "schema",
    [
        {"fields": []},
        {"type": "struct", "fields": [column(1, {"fields": []})]},
        {"type": "struct", "fields": [column(1, "int", **{"write-default": None})]},
        {"type": "struct", "fields": [column(1, "double", **{"write-default": 1})]},
    ],
)
def test_a_registered_file_gets_no_repairs_so_it_must_need_none(schema):
    table = committed(created(column(9, "date")), update("add-schema", schema=schema))
    assert commits.registered(json.dumps(table).encode(), is_view=False)
    table["schemas"][1] = schema | {"schema-id": 1}
    with pytest.raises(BadRequest):
        commits.registered(json.dumps(table).encode(), is_view=False)


def test_a_file_that_is_not_utf_8_is_a_bad_request():
    data = json.dumps(created() | {"vendor": "?"}).encode().replace(b"?", b"\xff")
    with pytest.raises(BadRequest):
        commits.apply_commit(CommitTable([]), served(data, ""), "", NOW, is_view=False)


def test_a_time_beyond_64_bits_is_not_repaired():
    with pytest.raises(BadRequest):
        served(json.dumps(created() | {"last-updated-ms": 2**63}).encode(), "")


class Marked:
    """A table whose metadata files have the marks of their commits, or none, as those of 0.3.0."""

    def __init__(self, *, has_marks):
        self.data, self.uri, self.has_marks = json.dumps(created()).encode(), "0", has_marks

    def changes(self, *updates):
        request = CommitTable(list(updates), [])
        found = commits.apply_commit(request, self.data, self.uri, NOW, is_view=False)
        if found is not None:
            self.data, self.uri = found.document, f"1-{found.mark * self.has_marks}"
        return found is not None


@pytest.mark.parametrize("has_marks", [True, False])
def test_only_the_same_commit_is_a_repeat(has_marks):
    table, setting = Marked(has_marks=has_marks), update("set-properties", updates={"a": "1"})
    staged, publish = append(1)
    assert table.changes(staged)
    assert not table.changes(staged)
    for other in ((staged, publish), (staged, setting), append(1, NOW + 1)[:1]):
        with pytest.raises(BadRequest, match="already exists"):
            table.changes(*other)
    second = (*append(2), setting)
    assert table.changes(*second)
    assert table.changes(*append(3, more={"parent-snapshot-id": 2}))
    assert not table.changes(*second)


def test_a_mark_tells_a_repeat_from_another_commit_whatever_followed():
    table, first = (
        Marked(has_marks=True),
        (*append(1), update("set-properties", updates={"a": "1"})),
    )
    table.changes(*first)
    table.changes(
        *append(2, more={"parent-snapshot-id": 1}), update("remove-properties", removals=["a"])
    )
    assert not table.changes(*first)
    with pytest.raises(BadRequest, match="already exists"):
        table.changes(*append(1))
