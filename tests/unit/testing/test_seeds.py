"""Objects that a test has from the beginning."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from objstore.testing import S3Server
from objstore.testing.seeds import sow
from tests.needs import require


def test_a_folder_is_there_from_the_start_and_after_each_reset(tmp_path):
    """Fixtures of a project lie in its repository, with what tools leave there; asyncio's loop is not stopped by a start."""
    (tmp_path / "photos" / "2024").mkdir(parents=True)
    (tmp_path / "photos" / "2024" / "ä b.txt").write_text("x")
    (tmp_path / "photos" / ".DS_Store").write_text("of a Mac")
    (tmp_path / "empty").mkdir()
    (tmp_path / "empty" / ".gitkeep").touch()
    (tmp_path / ".ipynb_checkpoints").mkdir()
    (tmp_path / "README").write_text("of no bucket")

    async def story():
        async with S3Server(seed=tmp_path, port=28_461, syncs=False) as server:
            assert server.port == 28_461
            assert "fsync is disabled" in server.log_tail()
            client = server.client()
            try:
                for _ in range(2):
                    names = [bucket["Name"] for bucket in client.list_buckets()["Buckets"]]
                    assert names == ["empty", "photos"]
                    (found,) = client.list_objects_v2(Bucket="photos")["Contents"]
                    assert (found["Key"], found["Size"]) == ("2024/ä b.txt", 1)
                    client.delete_object(Bucket="photos", Key=found["Key"])
                    server.reset()
            finally:
                client.close()

    asyncio.run(story())


def test_what_cannot_be_in_a_bucket_is_named(s3_server, tmp_path):
    """Instead of being left out without a word."""
    (tmp_path / "My Photos").mkdir()
    with pytest.raises(ValueError, match="My%20Photos failed: 400 InvalidBucketName"):
        sow(s3_server, tmp_path)


def test_a_file_name_that_is_no_text_is_named(s3_server, s3_bucket, tmp_path):
    require("byte-names")
    (tmp_path / s3_bucket).mkdir()
    Path(os.fsdecode(bytes(tmp_path / s3_bucket) + b"/f\xfcr")).touch()
    with pytest.raises(ValueError, match=r"f\\udcfcr' is not valid UTF-8"):
        sow(s3_server, tmp_path)
