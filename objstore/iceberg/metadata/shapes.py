"""The fields that Iceberg's Java library requires of each JSON object, and their types.

A shape only checks an object. The catalog stores the object itself, so unknown fields are kept.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Struct

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest

__all__ = [
    "EncryptionKey",
    "Field",
    "Int",
    "ListType",
    "Long",
    "MapType",
    "PartitionField",
    "PartitionStatistics",
    "Ref",
    "Schema",
    "Snapshot",
    "SortField",
    "Statistics",
    "Table",
    "View",
    "ViewVersion",
    "checked",
    "require",
    "typed",
    "without_nulls",
]

Int = Annotated[int, Meta(ge=-(2**31), le=2**31 - 1)]
Long = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_Age = Annotated[int, Meta(gt=0, le=2**63 - 1)]
_BASE64: Final = r"\A([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}(==)?|[A-Za-z0-9+/]{3}=?)?\Z"


class _Shape(Struct, rename="kebab", gc=False):
    pass


class Field(_Shape):
    """A field of a struct."""

    id: Int
    name: str
    type: str | Json
    required: bool
    doc: str | None = None
    initial_default: Any = None
    write_default: Any = None


class ListType(_Shape):
    """A list."""

    element_id: Int
    element: str | Json
    element_required: bool


class MapType(_Shape):
    """A map."""

    key_id: Int
    key: str | Json
    value_id: Int
    value: str | Json
    value_required: bool


class Schema(_Shape):
    """A schema, or a struct within one."""

    fields: list[Json]
    type: Literal["struct"] = "struct"
    schema_id: Int | None = None
    identifier_field_ids: list[Int] | None = None


class PartitionField(_Shape):
    """A field of a partition spec."""

    name: str
    transform: str
    source_id: Int
    field_id: Int = 0


class SortField(_Shape):
    """A field of a sort order."""

    transform: str
    source_id: Int
    direction: Annotated[str, Meta(pattern=r"(?ai)\A(asc|desc)\Z")]
    null_order: Annotated[str, Meta(pattern=r"(?ai)\Anulls-(first|last)\Z")]


class Snapshot(_Shape):
    """A snapshot of a table."""

    snapshot_id: Long
    timestamp_ms: Long
    sequence_number: Long = 0
    parent_snapshot_id: Long = 0
    summary: dict[str, str] = {}
    schema_id: Int | None = None
    manifest_list: str | msgspec.UnsetType = msgspec.UNSET
    manifests: list[str] | None = None
    first_row_id: _Count | None = None
    added_rows: _Count | None = None
    key_id: str | None = None

    def __post_init__(self) -> None:
        if self.manifest_list is msgspec.UNSET and self.manifests is None:
            raise ValueError("a snapshot needs a manifest-list")
        if self.first_row_id is not None and self.added_rows is None:
            raise ValueError("a snapshot with a first-row-id needs added-rows")


class Ref(_Shape):
    """A branch or a tag."""

    snapshot_id: Long
    type: Annotated[str, Meta(pattern=r"(?ai)\A(branch|tag)\Z")]
    min_snapshots_to_keep: Annotated[int, Meta(gt=0, le=2**31 - 1)] | None = None
    max_snapshot_age_ms: _Age | None = None
    max_ref_age_ms: _Age | None = None

    def __post_init__(self) -> None:
        if self.type.lower() == "tag" and (self.min_snapshots_to_keep or self.max_snapshot_age_ms):
            raise ValueError("only a branch has min-snapshots-to-keep and max-snapshot-age-ms")


class PartitionStatistics(_Shape):
    """A file with partition statistics."""

    snapshot_id: Long
    statistics_path: str
    file_size_in_bytes: Long


class _Blob(_Shape):
    type: str
    snapshot_id: Long
    sequence_number: Long
    fields: list[Int]
    properties: dict[str, str] = {}


class Statistics(PartitionStatistics):
    """A file with table statistics."""

    file_footer_size_in_bytes: Long
    blob_metadata: list[_Blob]


class EncryptionKey(_Shape):
    """A key of an encrypted table."""

    key_id: str
    encrypted_key_metadata: Annotated[str, Meta(pattern=_BASE64)]
    encrypted_by_id: str | None = None
    properties: dict[str, str] = {}


class _Spec(_Shape):
    spec_id: Int
    fields: list[PartitionField]


class _Order(_Shape):
    order_id: Int
    fields: list[SortField]

    def __post_init__(self) -> None:
        if bool(self.order_id) != bool(self.fields):
            raise ValueError("the sort order 0, and no other, must be without fields")


class _SnapshotEntry(_Shape):
    timestamp_ms: Long
    snapshot_id: Long


class _FileEntry(_Shape):
    timestamp_ms: Long
    metadata_file: str


class Table(_Shape):
    """Table metadata, after the fields that format version 1 may omit have been added."""

    format_version: Literal[1, 2, 3]
    location: str
    last_updated_ms: Long
    last_sequence_number: Long
    last_column_id: Int
    schemas: list[Schema]
    current_schema_id: Int
    partition_specs: list[_Spec]
    default_spec_id: Int
    last_partition_id: Int
    sort_orders: list[_Order]
    default_sort_order_id: Int
    next_row_id: Long
    table_uuid: str | None = None
    properties: dict[str, str] = {}
    current_snapshot_id: Long | None = None
    refs: dict[str, Ref] = {}
    snapshots: list[Snapshot] = []
    statistics: list[Statistics] = []
    partition_statistics: list[PartitionStatistics] = []
    encryption_keys: list[EncryptionKey] = []
    snapshot_log: list[_SnapshotEntry] = []
    metadata_log: list[_FileEntry] = []


class _Query(_Shape):
    type: Annotated[str, Meta(pattern=r"(?ai)\Asql\Z")]
    sql: str
    dialect: str


class ViewVersion(_Shape):
    """A definition of a view."""

    version_id: Int
    schema_id: Int
    timestamp_ms: Long
    summary: dict[str, str]
    representations: list[_Query]
    default_namespace: list[Annotated[str, Meta(pattern=r"\A[^\x00]*\Z")]]
    default_catalog: str | None = None


class _VersionEntry(_Shape):
    timestamp_ms: Long
    version_id: Int


class View(_Shape):
    """View metadata."""

    format_version: Literal[1]
    view_uuid: str
    location: str
    schemas: list[Schema]
    current_version_id: Int
    versions: list[ViewVersion]
    version_log: list[_VersionEntry]
    properties: dict[str, str] = {}


def require(condition: object, message: str) -> None:
    if not condition:
        raise BadRequest(message)


def typed(value: Any, kind: Any, subject: str) -> Any:
    """Return the value unchanged if it has a type or a shape."""
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise BadRequest(f"Invalid {subject}: {error}") from error
    return value


def without_nulls(value: Json, shape: type[Struct]) -> Json:
    """Several clients send null for an absent field, which Java does not always accept."""
    known = shape.__struct_encode_fields__
    return {name: one for name, one in value.items() if one is not None or name not in known}


def checked(value: Any, shape: type[Struct], subject: str) -> Json:
    """Return a copy of an object that has a shape, without its null fields."""
    found = without_nulls(value, shape) if isinstance(value, dict) else value
    copy: Json = typed(found, shape, subject)
    return copy
