"""Every type of body states what it holds, and the source asks for that instead of testing the type."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

import pytest

from objstore.model.objects import Body

HOLDS = {"InlineBody": "data", "ExtentBody": "extent", "PartsBody": "upload_id"}
"""A type that holds its data elsewhere needs a new trait, and a review of all readers of these."""


@pytest.mark.parametrize("kind", get_args(Body), ids=lambda kind: kind.__name__)
def test_a_body_has_one_trait_as_a_field_and_the_others_empty(kind):
    own = HOLDS[kind.__name__]
    assert own in kind.__struct_fields__
    assert not any(getattr(kind, trait) for trait in HOLDS.values() if trait != own)


def test_only_an_exhaustive_match_tests_the_type_of_a_body():
    names = "|".join(HOLDS)
    type_test = re.compile(rf"(isinstance\([^)]*|\bis |\bis not )({names})\b")
    for path in (Path(__file__).parents[2] / "objstore").rglob("*.py"):
        text = path.read_text()
        assert not type_test.search(text), path
        assert "assert_never(" in text or not re.search(rf"case ({names})\(", text), path
