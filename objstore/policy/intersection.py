"""A policy that allows no more than either of two sets of identity policies, and denies what either denies."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from itertools import product
from typing import Any, Final

from objstore.policy.enforceability import listed
from objstore.policy.minio import ALLOWS_NOTHING

__all__ = ["intersection"]

_VERSION: Final = "2012-10-17"


def intersection(one: Iterable[str], other: Iterable[str]) -> str:
    """The result is a lower bound: it misses what both sides allow under different conditions or unrelated wildcards."""
    left, right = list(_statements(one)), list(_statements(other))
    kept = [
        each
        for each in left + right
        if each["Effect"] == "Deny" or (each in left and each in right)
    ]
    rest = ([each for each in side if each not in kept] for side in (left, right))
    kept += filter(None, (_common(*pair) for pair in product(*rest)))
    unique = {json.dumps(each): each for each in kept or [ALLOWS_NOTHING]}
    return json.dumps({"Version": _VERSION, "Statement": [*unique.values()]})


def _statements(texts: Iterable[str]) -> Iterator[dict[str, Any]]:
    for text in texts:
        document = json.loads(text)
        if document.get("Version") != _VERSION:  # It has no variables.
            document = json.loads(json.dumps(document).replace("${", "${$}{"))
        for statement in listed(document["Statement"]):
            yield {name: value for name, value in statement.items() if name != "Sid"}


def _common(one: dict[str, Any], other: dict[str, Any]) -> dict[str, Any] | None:
    """Return an Allow that is within both."""
    common = one | other
    for name in ("Action", "Resource"):
        pairs = product(listed(one.get(name, [])), listed(other.get(name, [])))
        common[name] = sorted({b for pair in pairs for a, b in (pair, pair[::-1]) if _covers(a, b)})
    has_both_conditions = one.get("Condition") in (None, common.get("Condition"))
    return common if has_both_conditions and common["Action"] and common["Resource"] else None


def _covers(pattern: str, other: str) -> bool:
    return pattern == other or (pattern.endswith("*") and other.startswith(pattern[:-1]))
