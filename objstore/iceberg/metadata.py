"""Table metadata: creation, requirements and updates, computed by PyIceberg. These functions block, so they run in a thread.

PyIceberg's update functions expect the updates of its own client. `_Updates` first rewrites those of other clients, so that they
have the effect that Iceberg's Java implementation gives them.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any, Final, NamedTuple

from objstore.iceberg.documents import CommitTable, CreateTable, Json, parse
from objstore.iceberg.errors import BadRequest, CatalogError, CommitFailed, NotInstalled
from objstore.lazy_imports import load

__all__ = [
    "INSTALL_HINT",
    "METADATA_BYTES_MAX",
    "Metadata",
    "apply_commit",
    "decompressed",
    "new_table",
    "parse_table",
    "reading",
]

METADATA_BYTES_MAX: Final = 32 * 1024 * 1024
INSTALL_HINT: Final = "The server lacks PyIceberg. Install objstore with the extra iceberg, as in pip install '.[iceberg]'."
_FORMAT_VERSIONS: Final = (1, 2)
_DELETES_OLD_FILES: Final = "write.metadata.delete-after-commit.enabled"
_CONFLICT_WORDING: Final = {
    "Table already exists": "Requirement failed: table already exists",
    "Table UUID does": "Requirement failed: UUID does",
    "schema id has changed": "schema changed",
    "default spec id has changed": "default partition spec changed",
    " id has changed": " id changed",
}
"""PyIceberg's phrases, and those that Iceberg's REST compatibility kit expects."""


class Metadata(NamedTuple):
    """The content of a metadata file, with the values that the catalog checks."""

    document: bytes
    location: str
    properties: dict[str, str]
    obsolete: tuple[str, ...] = ()
    """Earlier metadata files that the table's properties ask to delete after the commit."""


class _Library:
    """The parts of PyIceberg that handle metadata. They import neither its catalogs nor SQLite."""

    def __init__(self) -> None:
        try:
            self.update = load("pyiceberg.table.update")
        except ImportError as error:
            raise NotInstalled(INSTALL_HINT) from error
        self.metadata = load("pyiceberg.table.metadata")
        self.schema = load("pyiceberg.schema").Schema
        self.spec = load("pyiceberg.partitioning").PartitionSpec
        self.order = load("pyiceberg.table.sorting").SortOrder
        self.conflict = load("pyiceberg.exceptions").CommitFailedException
        pydantic = load("pydantic")
        self.invalid = pydantic.ValidationError
        self.parse_update = pydantic.TypeAdapter(self.update.TableUpdate).validate_python
        self.parse_requirement = pydantic.TypeAdapter(self.update.TableRequirement).validate_python


_library = cache(_Library)


@contextmanager
def _validating(subject: str) -> Iterator[_Library]:
    """Translate PyIceberg's errors. It raises many built-in exceptions for invalid input, and does no I/O here."""
    library = _library()
    try:
        yield library
    except CatalogError:
        raise
    except library.conflict as error:
        message = str(error)
        for theirs, usual in _CONFLICT_WORDING.items():
            message = message.replace(theirs, usual)
        raise CommitFailed(message) from error
    except library.invalid as error:
        first = error.errors(include_url=False)[0]
        place = ".".join(map(str, first["loc"]))
        raise BadRequest(f"Invalid {subject}: {first['msg']} {place}".rstrip()) from error
    except Exception as error:
        raise BadRequest(f"Invalid {subject}: {str(error) or type(error).__name__}") from error


@contextmanager
def reading(document: bytes) -> Iterator[Any]:
    """Yield PyIceberg's form of a metadata file. An error in the block means that the file is invalid."""
    with _validating("metadata file") as library:
        yield library.metadata.TableMetadataUtil.parse_raw(document)


def decompressed(data: bytes) -> bytes:
    """Return the JSON of a metadata file, which other catalogs may have compressed with gzip."""
    if not data.startswith(b"\x1f\x8b"):
        return data
    stream = zlib.decompressobj(wbits=31)
    try:
        text = stream.decompress(data, METADATA_BYTES_MAX)
    except zlib.error as error:
        raise BadRequest(f"The metadata file is not valid gzip: {error}") from error
    if not stream.eof:
        raise BadRequest(f"The metadata file is truncated or exceeds {METADATA_BYTES_MAX:,} bytes.")
    return text


def new_table(request: CreateTable, location: str) -> Metadata:
    with _validating("table definition") as library:
        properties = dict(request.properties or {})
        _require_supported(int(properties.get("format-version", 2)))
        schema = library.schema.model_validate(request.schema)
        spec = library.spec.model_validate(_with_field_ids(request.partition_spec or {}))
        order = library.order.model_validate(request.write_order or {"order-id": 0})
        table = library.metadata.new_table_metadata(schema, spec, order, location, properties)
        table.spec().check_compatible(table.schema())
        table.sort_order().check_compatible(table.schema())
        return _encoded(table)


def parse_table(data: bytes) -> Metadata:
    """Check a metadata file that a client wants to register."""
    with _validating("metadata file") as library:
        table = library.metadata.TableMetadataUtil.parse_obj(parse(data, Json))
        _require_supported(table.format_version)
        return Metadata(data, table.location, table.properties)


def apply_commit(
    request: CommitTable, current: bytes | None, current_uri: str | None, default_location: str
) -> Metadata | None:
    """Check the requirements and apply the updates. Return None if they change nothing.

    `current` is None for a table that the commit creates.
    """
    with _validating("metadata file") as library:
        base = None if current is None else library.metadata.TableMetadataUtil.parse_raw(current)
    with _validating("requirement"):
        requirements = [library.parse_requirement(one) for one in request.requirements]
    with _validating("update"):
        updates = [library.parse_update(one) for one in request.updates]
        if base is not None and _is_replay(base, updates):
            return None
        for requirement in requirements:
            if not _is_new_branch(requirement, base):
                requirement.validate(base)
        start = base or _empty(library, updates, default_location)
        rewritten = _Updates(start, is_new=base is None).rewrite(updates)
        table = library.update.update_table_metadata(
            start, rewritten, metadata_location=current_uri
        )
        if base is not None and table.last_updated_ms == base.last_updated_ms and table == base:
            return None
        result = _encoded(_finished(table, start, rewritten))
        # Never store what could not be read again.
        library.metadata.TableMetadataUtil.parse_raw(result.document)
        return result._replace(obsolete=_obsolete(start, table))


def _require_supported(version: int) -> None:
    if version not in _FORMAT_VERSIONS:
        raise BadRequest(f"Table format version {version} is not supported. Use version 1 or 2.")


def _with_field_ids(spec: Json) -> Json:
    """The specification lets a client omit the IDs of the partition fields of a new table."""
    fields = enumerate(spec.get("fields", ()), 1000)
    return spec | {"fields": [{"field-id": number} | field for number, field in fields]}


def _is_replay(base: Any, updates: list[Any]) -> bool:
    """Recognize a commit that a client or proxy sends again. A conflict would make the client delete committed files."""
    added = [update.snapshot for update in updates if update.action == "add-snapshot"]
    known = {(one.snapshot_id, one.manifest_list) for one in base.snapshots} if added else ()
    return bool(added) and all((one.snapshot_id, one.manifest_list) in known for one in added)


def _is_new_branch(requirement: Any, base: Any) -> bool:
    """PyIceberg would reject a first snapshot on another branch than `main`."""
    return (
        requirement.type == "assert-ref-snapshot-id"
        and requirement.snapshot_id is None
        and (base is None or requirement.ref not in base.refs)
    )


def _empty(library: _Library, updates: list[Any], location: str) -> Any:
    """Return the metadata to which the updates of a staged creation apply."""
    versions = [one.format_version for one in updates if one.action == "upgrade-format-version"]
    module = library.metadata
    kind = module.TableMetadataV1 if versions[:1] == [1] else module.TableMetadataV2
    return kind.model_construct(location=location, last_column_id=0, last_partition_id=999)


class _Versions:
    """The schemas, partition specs or sort orders of a table, whose IDs the server assigns."""

    def __init__(self, present: list[Any], id_field: str, content: tuple[str, ...]) -> None:
        self._by_id = {getattr(one, id_field): one for one in present}
        self._id_field = id_field
        self._content = content
        self._last_added: int | None = None

    def add(self, value: Any) -> Any:
        """Return the value with an unused ID, or None if the table already has an equal one."""
        for number, present in self._by_id.items():
            if all(getattr(present, name) == getattr(value, name) for name in self._content):
                self._last_added = number
                return None
        number = getattr(value, self._id_field)
        if number < 0 or number in self._by_id:
            number = max(self._by_id, default=-1) + 1
        self._last_added = number
        self._by_id[number] = value = value.model_copy(update={self._id_field: number})
        return value

    def resolve(self, number: int) -> int:
        """-1 stands for the last one that the commit has added."""
        found = self._last_added if number == -1 else number
        if found is None or found not in self._by_id:
            raise BadRequest(f"Invalid update: the table has no {self._id_field} {number}.")
        return found

    def remove(self, numbers: list[int]) -> list[int]:
        return [number for number in numbers if self._by_id.pop(number, None) is not None]


class _Updates:
    """Rewrites the updates of one commit. Adding what exists and removing what does not exist both change nothing."""

    def __init__(self, base: Any, *, is_new: bool) -> None:
        self._base, self._is_new = base, is_new
        schemas = _Versions(base.schemas, "schema_id", ("fields", "identifier_field_ids"))
        specs = _Versions(base.partition_specs, "spec_id", ("fields",))
        orders = _Versions(base.sort_orders, "order_id", ("fields",))
        self._properties = set(base.properties)
        self._snapshots = {one.snapshot_id for one in base.snapshots}
        self._by_field: dict[str, tuple[str, Callable[[Any], Any]]] = {
            "add-schema": ("schema_", schemas.add),
            "set-current-schema": ("schema_id", schemas.resolve),
            "remove-schemas": ("schema_ids", schemas.remove),
            "add-spec": ("spec", specs.add),
            "set-default-spec": ("spec_id", specs.resolve),
            "remove-partition-specs": ("spec_ids", specs.remove),
            "add-sort-order": ("sort_order", orders.add),
            "set-default-sort-order": ("sort_order_id", orders.resolve),
            "remove-properties": ("removals", lambda names: _taken(self._properties, names)),
            "remove-snapshots": ("snapshot_ids", lambda ids: _taken(self._snapshots, ids)),
        }
        self._statistics = {
            "statistics": {one.snapshot_id for one in base.statistics},
            "partition_statistics": {one.snapshot_id for one in base.partition_statistics},
        }

    def rewrite(self, updates: list[Any]) -> tuple[Any, ...]:
        rewritten = []
        for update in updates:
            if update.action in self._by_field:
                field, rewrite = self._by_field[update.action]
                value = rewrite(getattr(update, field))
                if value is not None and value != []:
                    rewritten.append(update.model_copy(update={field: value}))
            elif self._admit(update):
                rewritten.append(update)
        return tuple(rewritten)

    def _admit(self, update: Any) -> bool:
        action = update.action
        if action == "assign-uuid" and not self._is_new and update.uuid != self._base.table_uuid:
            raise BadRequest("Invalid update: the UUID of a table cannot change.")
        if action == "upgrade-format-version":
            _require_supported(update.format_version)
        elif action == "set-properties":
            self._properties.update(update.updates)
        elif action == "add-snapshot":
            self._require_next_sequence_number(update.snapshot)
            self._snapshots.add(update.snapshot.snapshot_id)
        elif action.endswith("statistics"):
            verb, _, field = action.replace("-", "_").partition("_")
            if verb == "remove":
                return bool(_taken(self._statistics[field], [update.snapshot_id]))
            self._statistics[field].add(getattr(update, field).snapshot_id)
        return True

    def _require_next_sequence_number(self, snapshot: Any) -> None:
        """A commit to another branch has taken the number. The client can retry with a new one."""
        base, number = self._base, snapshot.sequence_number or 0
        is_checked = base.format_version > 1 and snapshot.parent_snapshot_id is not None
        if is_checked and number <= base.last_sequence_number:
            raise CommitFailed(
                f"Cannot add snapshot with sequence number {number} older than last sequence number {base.last_sequence_number}"
            )


def _taken(present: set[Any], wanted: list[Any]) -> list[Any]:
    found = [one for one in dict.fromkeys(wanted) if one in present]
    present.difference_update(found)
    return found


def _finished(table: Any, base: Any, updates: tuple[Any, ...]) -> Any:
    """Set the fields that PyIceberg leaves outdated."""
    fields: dict[str, Any] = {"snapshot_log": _snapshot_log(table, base, updates)}
    if table.format_version == 1:
        fields["schema_"] = table.schema()
        fields["partition_spec"] = [field.model_dump() for field in table.spec().fields]
    else:
        numbers = (one.sequence_number or 0 for one in table.snapshots)
        fields["last_sequence_number"] = max([getattr(base, "last_sequence_number", 0), *numbers])
    return table.model_copy(update=fields)


def _snapshot_log(table: Any, base: Any, updates: tuple[Any, ...]) -> list[Any]:
    """Keep time travel from finding a snapshot that was not current at the time.

    That is one that the same commit has superseded, or one before a gap that an expired snapshot has left.
    """
    added = {one.snapshot.snapshot_id for one in updates if one.action == "add-snapshot"}
    superseded = added - {table.current_snapshot_id}
    present = {one.snapshot_id for one in table.snapshots}
    log = base.snapshot_log
    gap = max((n + 1 for n, one in enumerate(log) if one.snapshot_id not in present), default=0)
    before_gap = sum(one.snapshot_id in present for one in log[:gap])
    return [one for one in table.snapshot_log[before_gap:] if one.snapshot_id not in superseded]


def _obsolete(base: Any, table: Any) -> tuple[str, ...]:
    if table.properties.get(_DELETES_OLD_FILES, "").lower() != "true":
        return ()
    kept = {entry.metadata_file for entry in table.metadata_log}
    return tuple(one.metadata_file for one in base.metadata_log if one.metadata_file not in kept)


def _encoded(table: Any) -> Metadata:
    document = table.model_dump_json().encode()
    if len(document) > METADATA_BYTES_MAX:
        raise BadRequest(
            f"The table metadata would exceed {METADATA_BYTES_MAX:,} bytes. Expire old snapshots."
        )
    return Metadata(document, table.location, table.properties)
