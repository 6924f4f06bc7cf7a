"""A store that was copied while it ran: what lies in its trash and is needed is put back, what is gone is named."""

from __future__ import annotations

import boto3

from objstore.integrity.live_copy_repair import repair_copy
from objstore.model.instant import Instant
from objstore.storage.layout import SWEEP_NAME
from objstore.storage.system_calls import SYSTEM
from objstore.storage.trash import Trash
from objstore.testing import S3Server


def test_shards_in_the_trash_are_put_back_and_lost_ones_named(tmp_path):
    """The trash empties itself after the start: what is not put back before is lost."""
    with S3Server([tmp_path / "d"], buckets=["data"]) as server:
        client = boto3.client("s3", **server.client_arguments())
        client.put_object(Bucket="data", Key="key", Body=bytes(300_000))
    (shard,) = (tmp_path / "d").glob("shards/*/*")
    shard.rename(tmp_path / "d" / "trash" / shard.name)
    assert repair_copy([tmp_path / "d"]) == []
    assert shard.exists()
    assert Trash(tmp_path / "d", SYSTEM, print).add(shard, Instant(0))
    (scratch := tmp_path / "d" / SWEEP_NAME).mkdir()
    assert repair_copy([tmp_path / "d"]) == []
    assert (shard.exists(), scratch.exists()) == (True, False)
    shard.unlink()
    assert repair_copy([tmp_path / "d"]) == ["data/key"]
