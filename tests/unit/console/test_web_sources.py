"""The console's modules as texts: what they may not say, that all words are there, and how much a first visit loads."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from objstore.s3.errors import ERROR_CODES
from tests.needs import CLIENTS_CACHE, require
from tools.pages.preloads import page_with_preloads, preloaded

CONSOLE = Path(__file__).resolve().parents[3] / "objstore" / "console"
WEB = CONSOLE / "web"
OWN = sorted(path for path in WEB.rglob("*.js") if "vendor" not in path.parts)
MARKUP = re.compile(
    r"innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML|document\.write|createContextualFragment"
    r"|setHTMLUnsafe|\beval\b|new Function"
)
TEXT = re.compile(r'"([a-z][\w-]*(?:\.[\w-]+)*)"')
OF_A_FAMILY = re.compile(r"`([\w-]+\.)\$\{")
REFUSAL = re.compile(r'(?:ConsoleError\(\s*\d+,\s*|^    code = )"(\w+)"', re.MULTILINE)
PLACE = re.compile(r"\{(\w+)")
LINE_MAX, MODULE_LINES_MAX, FUNCTION_LINES_MAX = 130, 600, 70


def texts(language: str) -> dict[str, str]:
    """Return the words of a language."""
    paths = (WEB / "texts" / f"{language}{part}.json" for part in (".pages", ""))
    pages, first = (json.loads(path.read_text(encoding="utf-8")) for path in paths)
    return pages | first


def test_no_module_makes_markup_of_texts():
    """A name like `<img onerror=...>` would run as a script of whoever looks at it."""
    assert not [
        f"{path.name}: {found[0]}" for path in OWN for found in MARKUP.finditer(path.read_text())
    ]


def test_both_languages_say_the_same():
    """A text that is missing in one of them shows its key to the reader; a place that is missing hides a name."""
    english, chinese = texts("en"), texts("zh-CN")
    # The server's own words are English: only other languages need one for each of its codes.
    more = [
        f"error.{code}" for code in sorted(codes_of_the_server()) if f"error.{code}" not in english
    ]
    assert [*english, *more] == [key for key in chinese if not key.startswith("said.")]
    for key, text in english.items():
        assert set(PLACE.findall(text)) >= set(PLACE.findall(chinese[key])), key


def codes_of_the_server() -> set[str]:
    """Return the codes of all errors that a page can be answered: of S3, of IAM, and of the console itself."""
    places = (CONSOLE, CONSOLE.parent / "admin", CONSOLE.parent / "iam")
    sources = [path.read_text(encoding="utf-8") for place in places for path in place.rglob("*.py")]
    own = {code for source in sources for code in REFUSAL.findall(source)}
    assert {"TooManyShares", "EntityAlreadyExists"} <= own
    return own | {row.code for row in ERROR_CODES.values()}


def test_every_text_is_used():
    """Texts that nothing shows are translated again and again."""
    source = "\n".join(path.read_text(encoding="utf-8") for path in OWN)
    families = tuple(set(OF_A_FAMILY.findall(source)))
    used = set(TEXT.findall(source))
    assert [key for key in texts("en") if key not in used and not key.startswith(families)] == []


def test_modules_are_of_a_length_that_is_read():
    """The rules of the Python sources hold for these, too."""
    for path in OWN:
        lines = path.read_text(encoding="utf-8").splitlines()
        assert len(lines) <= MODULE_LINES_MAX, path
        assert max(map(len, lines)) <= LINE_MAX, path
        begun = 0
        for number, line in enumerate(lines):
            if re.match(r"(export )?(async )?(function\*?|const|class) ", line):
                begun = number
            elif line in {"}", "};", ");"}:
                assert number - begun < FUNCTION_LINES_MAX, f"{path}:{begun + 1}"


def test_the_first_page_asks_for_its_modules_at_once():
    """One after the other they would take a round trip for each import: `make docs` writes the list."""
    page = (WEB / "index.html").read_text(encoding="utf-8")
    assert page == page_with_preloads(page)
    assert "vendor/preact/src/index.js" in preloaded()


@pytest.mark.system
def test_types_fit():
    """A wrong property or a text that does not exist is found before a browser runs it."""
    require("javascript")
    program = CLIENTS_CACHE / "javascript" / "node_modules" / ".bin" / "tsc"
    checked = subprocess.run([program, "-p", CONSOLE], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout
