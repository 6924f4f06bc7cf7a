"""The best of a million rows, kept in the memory of a thousand."""

from __future__ import annotations

import random
from itertools import product
from unicodedata import normalize

import pytest

from objstore.console.object_search import Best, folded, key_contains


@pytest.mark.parametrize(("order", "weight"), [("name", None), ("newest", 1), ("largest", 3)])
def test_the_best_are_those_that_sorting_everything_finds(order, weight) -> None:
    """Whoever looks for what fills the disk must not get what happened to come first."""
    source = random.Random(7)
    rows = [
        (b"%04d" % number, source.randrange(40), "", source.randrange(9), "", None, None, "")
        for number in range(500)
    ]
    for limit in (1, 7, 500, 1000):
        best = Best(order, limit)
        for start in range(0, len(rows), 100):
            best.take(rows[start : start + 100])
        # Sorting keeps the order of keys among equals.
        expected = rows if weight is None else sorted(rows, key=lambda row: -row[weight])
        assert best.rows() == expected[:limit]
        assert (best.found, best.bytes) == (500, sum(row[3] for row in rows))
    pages, after = [], ""
    while after is not None:
        best = Best(order, 125, after)
        best.take(rows)
        pages.append(best.rows())
        after = best.cursor()
        assert best.found == 500
    assert pages == [expected[start : start + 125] for start in range(0, 500, 125)]


@pytest.mark.parametrize(
    ("name", "word", "is_found"),
    [
        ("l'école", "ÉCOLE", True),
        ("한글.txt", "글", True),
        ("Maße", "MASS", True),
        ("café", "cafe", False),
        ("한글.txt", "하", False),
        ("other", "été", False),
    ],
)
def test_a_match_does_not_depend_on_unicode_normalization(name, word, is_found) -> None:
    for stored, typed in product(("NFC", "NFD"), repeat=2):
        prefix = normalize(stored, "été/").encode()
        key = prefix + normalize(stored, name).encode()
        assert key_contains(key, len(prefix), folded(normalize(typed, word))) == is_found
