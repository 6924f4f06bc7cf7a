"""One sentence tells what went wrong and what helps."""

from __future__ import annotations

import re

import pytest

OF_UV = """error: Request failed after 3 retries in 12.3s
  cause: Failed to fetch: https://index/simple/six/
  cause: client error (Connect)
  cause: Connection refused (os error 111)
"""
OF_PIP = """WARNING: Retrying (Retry(total=4)) after connection broken by 'Error(': Name or service not known')': /simple/uv/
ERROR: Could not find a version that satisfies the requirement uv==1 (from versions: none)
ERROR: No matching distribution found for uv==1
"""


@pytest.mark.parametrize(
    ("output", "cause", "remedy"),
    [
        (OF_UV, r"six/: Connection refused \(os error 111\)", "the network"),
        (OF_PIP, "made: Name or service not known: ", "the network"),
        ("error: x\n  cause: No space left on device (os error 28)", "No space left", "free 1 GB"),
        ("Killed", "Killed", "same command again"),
        ("", "no reason", "same command again"),
    ],
)
def test_the_cause_in_the_output_of_a_tool_is_told_with_its_remedy(output, cause, remedy) -> None:
    """Pages of retries and causes hide the one line that helps."""
    import refusals

    refusal = str(refusals.explain("x cannot be made", refusals.cause_of(output)))
    assert "\n" not in refusal
    assert re.search(cause, refusal)
    assert remedy in refusal
