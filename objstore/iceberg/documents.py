"""The JSON bodies of requests, and their parser. Schemas, updates and requirements stay plain data for `metadata`."""

from __future__ import annotations

from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import Meta, Struct

from objstore.iceberg.errors import BadRequest
from objstore.iceberg.names import Namespace, TableName, checked_name, checked_namespace

__all__ = [
    "BODY_BYTES_MAX",
    "CommitTable",
    "CommitTransaction",
    "CreateNamespace",
    "CreateTable",
    "CreateView",
    "Identifier",
    "Json",
    "RegisterTable",
    "RenameTable",
    "UpdateProperties",
    "parse",
]

T = TypeVar("T")
Json = dict[str, Any]

BODY_BYTES_MAX: Final = 4 * 1024 * 1024
DEPTH_MAX: Final = 100
"""Each nested struct of a schema takes three levels."""
KEY_BYTES_MAX: Final = 50_000
"""The longest key of a JSON object that Java reads."""
TRANSACTION_TABLES_MAX: Final = 100


class Identifier(Struct, frozen=True):
    """A table name in a body."""

    namespace: Namespace
    name: str

    def checked(self, *, is_view: bool = False) -> TableName:
        return TableName(checked_namespace(self.namespace), checked_name(self.name), is_view)


class CreateNamespace(Struct, frozen=True):
    """The body of createNamespace."""

    namespace: Namespace
    properties: dict[str, str] | None = None


class UpdateProperties(Struct, frozen=True):
    """The body of updateProperties."""

    removals: list[str] | None = None
    updates: dict[str, str] | None = None


class CreateTable(Struct, frozen=True, rename="kebab"):
    """The body of createTable."""

    name: str
    schema: Json
    location: str | None = None
    partition_spec: Json | None = None
    write_order: Json | None = None
    stage_create: bool | None = None
    properties: dict[str, str | int | bool] | None = None


class CreateView(Struct, frozen=True, rename="kebab"):
    """The body of createView."""

    name: str
    schema: Json
    view_version: Json
    location: str | None = None
    properties: dict[str, str] | None = None


class RegisterTable(Struct, frozen=True, rename="kebab"):
    """The body of registerTable and registerView."""

    name: str
    metadata_location: str
    overwrite: bool | None = None


class RenameTable(Struct, frozen=True):
    """The body of renameTable and renameView."""

    source: Identifier
    destination: Identifier


class CommitTable(Struct, frozen=True):
    """The body of updateTable and replaceView, and one change of a transaction."""

    updates: list[Json]
    requirements: list[Json] | None = None
    """The specification requires it, but Java does not, and ClickHouse omits it."""
    identifier: Identifier | None = None


class CommitTransaction(Struct, frozen=True, rename="kebab"):
    """The body of commitTransaction."""

    table_changes: Annotated[
        list[CommitTable], Meta(min_length=1, max_length=TRANSACTION_TABLES_MAX)
    ]


def parse(body: bytes, kind: type[T]) -> T:
    """Decode a JSON document. Raises `BadRequest`."""
    try:
        document = msgspec.json.decode(body)
        _check_limits(document)
        return msgspec.convert(document, kind)
    except RecursionError as error:
        raise BadRequest(f"The JSON is nested more than {DEPTH_MAX} levels deep.") from error
    except (msgspec.DecodeError, UnicodeError) as error:
        raise BadRequest(f"Malformed JSON document: {error}") from error


def _check_limits(document: object) -> None:
    level = [document]
    for _ in range(DEPTH_MAX + 1):
        containers = [one for one in level if isinstance(one, dict | list)]
        if not containers:
            return
        keys = (key for one in containers if isinstance(one, dict) for key in one)
        if any(len(key.encode()) > KEY_BYTES_MAX for key in keys):
            raise BadRequest(f"A key of a JSON object is longer than {KEY_BYTES_MAX:,} bytes.")
        level = [c for one in containers for c in (one.values() if isinstance(one, dict) else one)]
    raise RecursionError
