"""The invariants. Every failure of the model test names one of them."""

from __future__ import annotations

from collections.abc import Sequence

from tests.model.reference import Version

NO_LOSS = "content disappears only by a request or rule that was allowed to remove it"
SAME_RULES = "every entry point accepts and denies the same changes"
DRY_RUN = "a dry run changes nothing and predicts the real run"
READ_BACK = "a reported success can be read back"
NO_GROWTH = "no job multiplies the physical bytes"
NO_LEAK = "a request that has ended holds no memory and no turn"


def require(condition: object, invariant: str, finding: str) -> None:
    if not condition:
        raise AssertionError(f"Violated: {invariant}.\n{finding}")


def require_equal(expected: Sequence[Version], found: Sequence[Version]) -> None:
    """Compare all versions of a bucket with the model, and attribute a difference to its invariant."""
    if expected == found:
        return
    report = "\n  ".join(["The model has:", *map(str, expected)])
    report += "\n  ".join(["\nThe store has:", *map(str, found)])
    contents = {(version.name, version.body) for version in found}
    is_kept = all((one.name, one.body) in contents for one in expected if not one.is_marker)
    require(False, READ_BACK if is_kept else NO_LOSS, report)
