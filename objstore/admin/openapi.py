"""The OpenAPI 3.1 document of the admin API, generated from the operation table."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from objstore import __version__
from objstore.admin.operation import Operation

__all__ = ["describe"]

_SCHEMAS: Final = "#/components/schemas/{name}"
_ERROR: Final = {
    "type": "object",
    "required": ["code", "message"],
    "properties": {
        "code": {"type": "string"},
        "message": {"type": "string"},
        "action": {"type": "string", "description": "The permission that the caller lacks."},
    },
}


def describe(operations: Iterable[Operation]) -> dict[str, Any]:
    rows = tuple(operations)
    kinds = dict.fromkeys(kind for row in rows for kind in (row.request, row.response))
    schemas, components = msgspec.json.schema_components(kinds, ref_template=_SCHEMAS)
    schema_of = dict(zip(kinds, schemas, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for row in rows:
        paths.setdefault(f"/{row.path}", {})[row.method.lower()] = _operation(row, schema_of)
    return {
        "openapi": "3.1.0",
        "info": {"title": "objstore admin API", "version": __version__},
        "servers": [{"url": "/_/api/v1", "description": "The S3 port."}],
        "security": [{"signature": []}],
        "paths": paths,
        "components": {
            "schemas": {**components, "Error": _ERROR},
            "securitySchemes": {
                "signature": {
                    "type": "apiKey",
                    "in": "header",
                    "name": "Authorization",
                    "description": "AWS Signature Version 4 for the service s3, as in `curl --aws-sigv4 aws:amz:REGION:s3`.",
                }
            },
        },
    }


def _operation(row: Operation, schema_of: dict[type[Any], dict[str, Any]]) -> dict[str, Any]:
    name = f"{row.method.lower()}-{row.path.replace('/', '-').replace('{', '').replace('}', '')}"
    shown: dict[str, Any] = {"operationId": name, "summary": row.summary}
    in_path = [part[1:-1] for part in row.path.split("/") if part[0] == "{"]
    shown["parameters"] = [_parameter(one, "path", required=True) for one in in_path]
    if row.method in {"GET", "DELETE"}:
        fields = [one for one in msgspec.structs.fields(row.request) if one.name not in in_path]
        shown["parameters"] += [
            _parameter(
                one.name, "query", required=one.required, schema=msgspec.json.schema(one.type)
            )
            for one in fields
        ]
    else:
        content = {"application/json": {"schema": schema_of[row.request]}}
        shown["requestBody"] = {"content": content}
    if row.action:
        shown["description"] = f"Requires the permission `{row.action}`."
    answer = {"application/json": {"schema": schema_of[row.response]}}
    error = {"application/json": {"schema": {"$ref": _SCHEMAS.format(name="Error")}}}
    shown["responses"] = {
        "200": {"description": "Success.", "content": answer},
        "default": {"description": "Error.", "content": error},
    }
    return shown


def _parameter(
    name: str, place: str, *, required: bool, schema: dict[str, Any] | None = None
) -> dict[str, Any]:
    return {"name": name, "in": place, "required": required, "schema": schema or {"type": "string"}}
