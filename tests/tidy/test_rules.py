"""Numbers that comments cite lead to a sentence: rules of S3 in `docs/s3-rules.md`, traps in `docs/protocol.md`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

import pytest

SEPARATOR = r",? and |, | to "
RULE = r"\d{1,2}\.\d{1,2}\.\d{1,2}"
RULE_OR_SECTION = r"\d{1,2}\.\d{1,2}(?:\.\d{1,2})?"
TRAP = r"T\d{1,2}"


def cited(word: str, number: str, number_alone: str) -> re.Pattern[str]:
    """Return what finds `word 1.2.3 to 1.2.5, 1.3.1`, and numbers that stand alone in brackets."""
    return re.compile(
        rf"\b{word}s? ({number}(?:(?:{SEPARATOR}){number})*)"
        rf"|\(({number_alone}(?:(?:{SEPARATOR}){number_alone})*)\)"
    )


PAGES = {
    "docs/s3-rules.md": cited("[Rr]ule", RULE_OR_SECTION, RULE),
    "docs/protocol.md": cited("(?:[Tt]rap|[Rr]ule)", TRAP, TRAP),
}
EXPLAINED = re.compile(r"^(?:- \*\*|### )(T?\d[\d.]*(?:, \d[\d.]*)*)(?:\*\*| )", re.MULTILINE)
LINE_END = re.compile(r"\n[ \t]*(?:# )?")


def numbers_of(text: str) -> Iterator[str]:
    """Yield the numbers of a list; `1.2.3 to 1.2.5` means three."""
    for span in re.split(",? and |, ", text):
        first, _, last = span.partition(" to ")
        yield first
        if last:
            section, _, begin = first.rpartition(".")
            end = last.removeprefix(f"{section}.")
            assert end.isdecimal(), f"a range goes through one section: {span}"
            yield from (f"{section}.{number}" for number in range(int(begin) + 1, int(end) + 1))


@pytest.mark.parametrize("page", PAGES)
def test_what_is_cited_is_explained_once(root, files, page) -> None:
    """Nobody can look up a number that stands nowhere, or know which of two sentences is meant."""
    labels = EXPLAINED.findall((root / page).read_text(encoding="utf-8"))
    explained = Counter(number for label in labels for number in numbers_of(label))
    missing = set()
    for path in files:
        if path.startswith(("objstore/", "tests/", "docs/")) and path.endswith(
            (".py", ".md", ".toml", ".txt")
        ):
            text = LINE_END.sub(" ", (root / path).read_text(encoding="utf-8"))
            for found in PAGES[page].finditer(text):
                numbers = numbers_of(found[1] or found[2])
                missing |= {(number, path) for number in numbers if number not in explained}
    assert not missing
    assert [number for number, times in explained.items() if times > 1] == []
