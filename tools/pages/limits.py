"""Renders docs/limits.md from the constants of `objstore.model.limits`; `make docs` writes the page, and a test checks it.

Each constant's docstring is its description, and its name gives the unit. The sections after the table are maintained by hand
and copied unchanged.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from objstore.model import limits
from objstore.model.errors import check

__all__ = ["limits_page"]

MEASURED: Final = "## Request latency during a drive failure"
"""The first heading of the part that is maintained by hand."""

_OPENING: Final = """\
# Limits

This page lists the fixed limits, and shows how the store behaves with failed and full drives.
Configurable limits are in [Settings](settings.md). Numbers in parentheses refer to the rules in [S3 behavior](s3-rules.md).

`make docs` generates this table.

| Limit | Value |
|---|---|
"""
_OMITTED: Final = ("INLINE_BYTES_", "SLICE_ROWS_")
"""The settings page has the inline limits, and no request can observe the size of a slice."""
_STEPS: Final = {
    "_BYTES": ((1024**3, "GiB"), (1024**2, "MiB"), (1024, "KiB"), (1, "bytes")),
    "_MS": (
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1000, "s"),
        (1, "ms"),
    ),
    "_S": ((86_400, "days"), (3600, "hours"), (60, "minutes"), (1, "s")),
}
"""Units for each name suffix, largest first."""


def limits_page(measured: str) -> str:
    """Return the whole page; `measured` is the part that is maintained by hand."""
    return _OPENING + "".join(_rows()) + "\n" + measured


def kept_part(page: str) -> str:
    """Return the part of a page that is maintained by hand, from its heading on."""
    return page[page.index(MEASURED) :] if MEASURED in page else f"{MEASURED}\n"


def _rows() -> Iterator[str]:
    documented = dict(_documented(ast.parse(inspect.getsource(limits))))
    check(
        documented.keys() == set(limits.__all__),
        "a limit lacks its docstring, or is not in __all__",
    )
    for name, text in documented.items():
        if name.startswith(_OMITTED):
            continue
        meaning = re.sub(r"; S3 rule ([\d.]+)\.$", r" (\1).", text)
        yield f"| {meaning} | {_amount(name, getattr(limits, name))} |\n"


def _documented(module: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield every constant that a string follows, with that string, in the order of the source."""
    for node, after in zip(module.body, module.body[1:], strict=False):
        if not isinstance(node, ast.AnnAssign) or not isinstance(node.target, ast.Name):
            continue
        match after:
            case ast.Expr(value=ast.Constant(value=str(text))):
                yield node.target.id, " ".join(text.split())


def _amount(name: str, value: int) -> str:
    """Return a value with the largest unit that divides it; a bare count without one."""
    for part, steps in _STEPS.items():
        if name.endswith(part) or f"{part}_" in name:
            size, unit = next(step for step in steps if value % step[0] == 0)
            return f"{value // size:,} {unit}"
    return f"{value:,}"


if __name__ == "__main__":
    path = Path("docs/limits.md")
    kept = kept_part(path.read_text(encoding="utf-8") if path.exists() else "")
    path.write_text(limits_page(kept), encoding="utf-8")
