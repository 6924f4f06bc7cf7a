"""One predicate grants root's exceptions: `Identity.is_root`, which is false for root's credentials with a policy."""

from __future__ import annotations

import ast

USERS = {
    "is_administrator": {"policy/caller.py", "policy/decision.py"},
    "reaches_all_accounts": {
        "admin/buckets/listing.py",
        "api/accessible_buckets.py",
        "api/minio/quota_and_status.py",
        "service/events/listeners.py",
    },
}
"""Attributes that are also true for narrower credentials, and the modules that evaluate the policies after reading them."""


def test_no_module_asks_for_root_in_its_own_way(sources) -> None:
    found = {name: set() for name in USERS}
    for source in sources:
        if source.path.startswith("objstore/") and any(name in source.text for name in USERS):
            for node in ast.walk(source.tree):
                if isinstance(node, ast.Attribute) and node.attr in found:
                    found[node.attr].add(source.path.removeprefix("objstore/"))
    assert found == USERS, "use `caller.identity.is_root`"


def test_no_module_recognizes_root_by_its_name(sources) -> None:
    comparisons = [
        f"{source.path}:{node.lineno}"
        for source in sources
        if source.path.startswith("objstore/") and "ROOT" in source.text
        for node in ast.walk(source.tree)
        if isinstance(node, ast.Compare)
        and any(
            ast.unparse(side) in {"ROOT", "account_named(ROOT)"}
            for side in (node.left, *node.comparators)
        )
    ]
    assert not comparisons, "use `caller.identity.is_root`"
