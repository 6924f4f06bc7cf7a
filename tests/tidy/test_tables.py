"""The tables that everything else is made from are complete."""

from __future__ import annotations

from objstore.config.settings import setting_rows
from objstore.model import error_kinds, errors, limits
from objstore.s3.errors import ERROR_CODES
from objstore.s3.routing.operations import OPERATIONS, check_table
from tests.kit.error_classes import error_leaves
from tools.pages.limits import kept_part, limits_page
from tools.pages.minio_sdks import minio_sdks_page
from tools.pages.operations import operations_page
from tools.pages.redundancy import redundancy_page
from tools.pages.settings import settings_page


def test_every_error_leaf_has_its_row() -> None:
    """An unmapped error reaches the client as its family's catch-all and hides what to do."""
    unmapped = [
        kind.__name__
        for kind in error_leaves()
        if kind not in ERROR_CODES and kind.__module__ in (errors.__name__, error_kinds.__name__)
    ]
    assert not unmapped


def test_every_operation_row_is_complete() -> None:
    """A row without an action or with the key of another one would decide by accident."""
    assert check_table(OPERATIONS) == []
    assert all(operation.action and operation.access for operation in OPERATIONS)


def test_settings_page_is_what_the_table_says(root) -> None:
    """Whoever runs the server reads the page, not the code: `make docs` writes it."""
    page = (root / "docs" / "settings.md").read_text(encoding="utf-8")
    assert page == settings_page()
    assert all(f"`{row.name}`" in page for row in setting_rows())


def test_limits_page_is_what_the_constants_say(root) -> None:
    """Whoever plans a system reads the page: `make docs` writes it from the constants and keeps the measured part."""
    page = (root / "docs" / "limits.md").read_text(encoding="utf-8")
    assert page == limits_page(kept_part(page))
    assert "(4.11.4). | 5 MiB |" in page
    assert "(2.2.11). | 15 minutes |" in page
    assert "(4.11.3). | 10,000 |" in page


def test_table_of_survived_failures_is_current(root) -> None:
    page = (root / "docs" / "redundancy.md").read_text(encoding="utf-8")
    assert page == redundancy_page(page)


def test_operations_page_is_current(root) -> None:
    assert (root / "docs" / "s3-operations.md").read_text(encoding="utf-8") == operations_page()


def test_minio_sdks_page_is_current(root) -> None:
    assert (root / "docs" / "minio-sdks.md").read_text(encoding="utf-8") == minio_sdks_page()


def test_every_limit_is_applied(sources) -> None:
    """A limit that nothing reads is a promise that nobody keeps."""
    readers = "\n".join(
        source.text
        for source in sources
        if source.path.startswith("objstore/") and not source.path.endswith("model/limits.py")
    )
    assert [name for name in limits.__all__ if name not in readers] == []
