"""Counted nouns."""

from __future__ import annotations

from objstore.model.plural import counted


def test_only_one_is_singular() -> None:
    assert [counted(n, "drive") for n in (0, 1, 2500)] == ["0 drives", "1 drive", "2,500 drives"]
    assert [counted(n, "copy", "copies") for n in (1, 2)] == ["1 copy", "2 copies"]
