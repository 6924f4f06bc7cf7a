"""The fill tool of the benchmarks writes catalog rows itself, so it must follow every change of their format."""

from __future__ import annotations

from itertools import pairwise

import pytest

from benchmarks.fill import Contents, FillError, body_of, fill, key_of
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until

ROWS = 300


def test_the_keys_are_unordered_unless_ascending_ones_are_requested() -> None:
    hashed = [key_of(number) for number in range(100_000)]
    following = dict(pairwise(sorted(range(len(hashed)), key=hashed.__getitem__)))
    assert sum(following.get(number) == number + 1 for number in following) < len(hashed) // 100
    ascending = [key_of(number, is_ascending=True) for number in range(1000)]
    assert ascending == sorted(ascending)


@pytest.mark.parametrize("drives", [1, 3])
def test_a_filled_store_is_served_repaired_and_passes_the_check(tmp_path, drives) -> None:
    with MixedCluster(tmp_path, nodes=1, drives=drives) as store:
        directories = store.directories(0)

        def check():
            return store.run(CURRENT, "check", *map(str, directories))

        store.start_all()
        store.client(0).create_bucket(Bucket="large")
        wait_until(check, accept=lambda done: done.returncode == 0 and " 0 behind" in done.stdout)
        store.stop(0)
        contents = Contents(ROWS, 10, directories[2] if drives > 1 else None, shard_bytes=1000)
        fill(directories, "large", contents)
        with pytest.raises(FillError, match="not empty"):
            fill(directories, "large", contents)

        store.start_all()
        s3 = store.client(0)
        listed = s3.list_objects_v2(Bucket="large")["Contents"]
        assert [(each["Key"].encode(), each["Size"]) for each in listed] == sorted(
            (key_of(number), contents.size_of(number)) for number in range(ROWS)
        )
        for number in (0, 1, ROWS - 1):
            key = key_of(number).decode()
            body = s3.get_object(Bucket="large", Key=key)["Body"].read()
            assert body == body_of(number, contents.size_of(number))
            s3.put_object(Bucket="large", Key=key, Body=b"overwritten")
        wait_until(lambda: len(list(directories[-1].glob("shards/*/*"))) >= ROWS // 10 - 1)
        wait_until(check, accept=lambda result: result.returncode == 0)
