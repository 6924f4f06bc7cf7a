"""The check of the console's key operations for `tests/e2e/test_backends.py`."""

from __future__ import annotations

from typing import Any

import pytest

__all__ = ["check_access_keys"]


def check_access_keys(store: Any) -> None:
    """A user's changes to its keys and password apply on every node before the response leaves."""
    old, new = ("mara", "the-old-password"), ("mara", "the-new-password")
    iam = store.client(0, "iam")
    iam.create_user(UserName="mara")
    chosen = {"UserName": "mara", "AccessKeyId": old[0], "SecretAccessKey": old[1]}
    store.admin(0, "iam/CreateAccessKey", "POST", chosen)

    def names(keys: tuple[str, str]) -> list[list[str]]:
        pages = [store.admin(node, "access-keys", keys=keys) for node in reversed(store.nodes)]
        return [[key["name"] for key in page["keys"]] for page in pages]

    made = store.admin(0, "service-accounts", "POST", {"name": "app"}, old)
    assert names(old) == [["app", ""]] * len(store.nodes)
    store.admin(0, "password", "PUT", {"current": old[1], "new": new[1]}, old)
    with pytest.raises(OSError, match="403"):
        store.admin(store.nodes[-1], "access-keys", keys=old)
    store.admin(0, f"service-accounts?access_key={made['access_key']}", "DELETE", keys=new)
    assert names(new) == [[""]] * len(store.nodes)
