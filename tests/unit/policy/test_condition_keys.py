"""The table of condition keys and the page that lists them."""

import re
from pathlib import Path

from objstore.policy import condition_keys

PAGE = Path(__file__).parents[3] / "docs" / "access.md"


def test_documentation_lists_exactly_the_supported_condition_keys():
    """A policy with any other key is rejected, and the error sends its author to this list."""
    section = PAGE.read_text(encoding="utf-8").partition("## Condition keys")[2]
    rows = [line for line in section.partition("\n### ")[0].splitlines() if line.startswith("|")]
    listed = {name.lower() for name in re.findall(r"`([^`]+)`", "".join(rows))}
    assert listed == condition_keys._KEYS.keys()
