"""The check of the change feed on a deployment of real processes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until


def read_feed(store: MixedCluster, node: int, bucket: str, token: str) -> tuple[list[Any], str]:
    """Return all changes after a token, and the next token."""
    changes: list[Any] = []
    while True:
        page = store.admin(node, f"buckets/{bucket}/changes?limit=7&token={token}&versions=true")
        assert not page["gap"]
        if page["token"] == token:
            return changes, token
        changes, token = changes + page["changes"], page["token"]


def check_change_feed(store: MixedCluster) -> None:
    """Any node continues the token of another, and shows each change once and in order for its key."""
    first, last = store.nodes[0], store.nodes[-1]
    s3, keys = store.client(first), [f"k{number}" for number in range(20)]
    s3.create_bucket(Bucket="feed")
    token = store.admin(first, "buckets/feed/changes")["token"]
    wait_until(lambda: store.admin(last, "buckets/feed/change-feed")["enabled"], "the setting")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(store.admin, last, f"buckets/feed/changes?token={token}&wait=20")
        s3.put_object(Bucket="feed", Key="first", Body=b"")
        page = waiting.result()
    assert [change["key"] for change in page["changes"]] == ["first"]
    for key in keys:
        s3.put_object(Bucket="feed", Key=key, Body=b"data")
    s3.delete_objects(Bucket="feed", Delete={"Objects": [{"Key": key} for key in [*keys, "first"]]})
    changes, _ = read_feed(store, last, "feed", page["token"])
    assert len(changes) == 2 * len(keys) + 1
    for key in keys:
        assert [change["cause"] for change in changes if change["key"] == key] == ["put", "delete"]
