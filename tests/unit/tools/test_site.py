"""The manual's site: which files it contains, when its build fails, and how pages are translated."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.needs import ROOT
from tools.pages import site


@pytest.fixture
def manual(tmp_path):
    """A repository with two pages in the navigation, one of which links to a file outside `docs/`."""
    (tmp_path / "docs").mkdir()
    (tmp_path / site.CONFIGURATION).write_text(
        '[project]\nnav = ["docs/a.md", { Group = [{ B = "docs/b.md" }] }]\n'
    )
    (tmp_path / "docs/a.md").write_text(
        "[b](b.md#b), [proxy](../proxy.conf), [web](https://example.com), `x[0](1)`\n"
    )
    (tmp_path / "docs/b.md").write_text("# B\n")
    (tmp_path / "proxy.conf").touch()
    (tmp_path / "unlinked.conf").touch()
    return tmp_path


def test_site_contains_the_pages_and_the_files_that_they_link_to(manual):
    assert site.collect(manual) == ({*map(Path, ("docs/a.md", "docs/b.md", "proxy.conf"))}, [])


@pytest.mark.parametrize(
    ("page", "text", "problem"),
    [
        ("docs/c.md", "# C", "docs/c.md: not in the navigation"),
        ("docs/b.md", "[c](c.md)", "docs/b.md: docs/c.md is not a file"),
        ("docs/b.md", "![c](images/c.png)", "docs/b.md: docs/images/c.png is not a file"),
        ("docs/b.md", "[directory](../docs)", "docs/b.md: docs is not a file"),
    ],
)
def test_build_with_an_unlisted_page_or_a_broken_link_fails(manual, capsys, page, text, problem):
    (manual / page).write_text(text)
    assert site.build(manual) == 1
    assert problem in capsys.readouterr().err


def test_convert_indents_list_contents_and_removes_what_python_markdown_would_print():
    page = ["1. Step", "", "   ```sh aws", "   - flag", "   ```", "   - nested", "     text"]
    assert site.convert("\n".join([*page, "", r"| `a\|b` | c\|d |"])).splitlines() == [
        *("1. Step", "", "    ```sh", "    - flag", "    ```", "    - nested", "        text"),
        *("", r"| `a|b` | c\|d |"),
    ]


def test_manual_has_every_page_in_the_navigation_and_in_an_index():
    assert site.collect(ROOT)[1] == []
    unlisted = [
        page
        for page in (ROOT / "docs").rglob("*.md")
        if page.name != "README.md"
        and f"]({page.name})" not in page.with_name("README.md").read_text(encoding="utf-8")
    ]
    assert unlisted == []
