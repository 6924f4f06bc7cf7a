"""Generator of docs/s3-operations.md, from the operations table. `make docs` writes the page, and a test compares it."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from objstore.s3.control import CONTROL_OPERATIONS
from objstore.s3.operation import Operation
from objstore.s3.routing.operations import (
    OPERATIONS,
    OPERATIONS_BESIDE_THE_MODEL,
    OPERATIONS_BY_NAME,
)

__all__ = ["operations_page"]

SUPPORTED: Final = "Supported"
STORED_ONLY: Final = "Stored only"
DEFAULT_ONLY: Final = "Default only"
NOT_IMPLEMENTED: Final = "Not implemented"
_MEANINGS: Final = {
    SUPPORTED: "The operation takes effect.",
    STORED_ONLY: "The setting is validated, stored and read back as on S3, but changes nothing else.",
    DEFAULT_ONLY: "objstore lacks the feature and responds as S3 does where it is not configured. A request to enable it "
    "fails. Tools such as Terraform need these responses.",
    NOT_IMPLEMENTED: "The server responds with `501 NotImplemented` and the name of the operation.",
}
_WITHOUT_EFFECT: Final = frozenset({"refuse_without_object_lock", "restore_object"})


def operations_page() -> str:
    """Return the whole page."""
    other_names = {row.name for row in (*OPERATIONS_BESIDE_THE_MODEL, *CONTROL_OPERATIONS)}
    model = [row for row in OPERATIONS if row.name not in other_names]
    others = [row for row in OPERATIONS if row.name in other_names]
    statuses = [_status(row) for row in model]
    lines = [
        "# S3 operations",
        "",
        f"This page lists all {len(model)} operations of the S3 API and their status in objstore.",
        "`make docs` generates it. See also [S3 features](s3-features.md).",
        "An implemented operation's policy action is `s3:` and its name, unless another follows in parentheses.",
        "",
        "| Status | Operations | Meaning |",
        "|---|---|---|",
        *(f"| {name} | {statuses.count(name)} | {text} |" for name, text in _MEANINGS.items()),
        "",
        "## S3 API",
        "",
        *_lists(model),
        "",
        "## Other operations",
        "",
        "These are browser requests, operations of the S3 Control API, and objstore's own extensions.",
        "",
        *_lists(others),
    ]
    return "\n".join(lines) + "\n"


def _status(operation: Operation) -> str:
    if operation.superseded_by is not None:
        return _status(OPERATIONS_BY_NAME[operation.superseded_by])
    if operation.handler is None:
        return NOT_IMPLEMENTED
    if "accelerate" in operation.flags:
        return STORED_ONLY
    has_no_effect = (
        operation.handler.endswith("_unset_setting") or operation.handler in _WITHOUT_EFFECT
    )
    return DEFAULT_ONLY if has_no_effect else SUPPORTED


def _lists(operations: Iterable[Operation]) -> list[str]:
    """Return the operations by status. The policy action is named only where it differs from the operation."""
    names: dict[str, list[str]] = {status: [] for status in _MEANINGS}
    for row in sorted(operations, key=lambda row: row.name):
        status = _status(row)
        is_named = status != NOT_IMPLEMENTED and row.action != f"s3:{row.name}"
        action = f" (`{row.action}`)" if is_named else ""
        names[status].append(f"- {row.name}{action}")
    return ["\n\n".join(f"### {key}\n\n" + "\n".join(rows) for key, rows in names.items() if rows)]


if __name__ == "__main__":
    Path("docs/s3-operations.md").write_text(operations_page(), encoding="utf-8")
