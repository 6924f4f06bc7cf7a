"""The test server's mode for suites that were written for moto."""

from __future__ import annotations

from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from objstore.testing import S3Server
from objstore.testing.server import ServerFailed


def test_moto_habits_work_with_seeds_and_resets(tmp_path):
    (tmp_path / "Seed_Data").mkdir()
    (tmp_path / "Seed_Data/key").write_text("seeded")
    options = {"seed": tmp_path, "syncs": False, "arguments": "--bucket-directories"}
    server = S3Server(lenient=True, access_key="x", secret_key="foo", **options)
    with server, closing(server.client()) as s3:
        theirs = server.directories[0] / "notes.txt"
        theirs.touch()
        s3.create_bucket(Bucket="logs", ACL="log-delivery-write")
        s3.create_bucket(Bucket="New_", ACL="public-read")
        s3.copy_object(Bucket="New_", Key="k", CopySource="Seed_Data/key", ACL="public-read")
        for acl in (s3.get_bucket_acl(Bucket="New_"), s3.get_object_acl(Bucket="New_", Key="k")):
            assert {grant["Permission"] for grant in acl["Grants"]} == {"FULL_CONTROL", "READ"}
        assert server.get("/New_/k") == (200, b"seeded")
        for name in ("ab", "_ab", "a..b", "a" * 64, "10.0.0.1"):
            with pytest.raises(ClientError, match="InvalidBucketName"):
                s3.create_bucket(Bucket=name)
        with closing(server.client(aws_session_token="testing")) as with_token:
            assert with_token.head_object(Bucket="New_", Key="k")["ContentLength"] == 6
        keys = server.client("sts").get_session_token()["Credentials"]
        temporary = {
            "aws_access_key_id": keys["AccessKeyId"],
            "aws_secret_access_key": keys["SecretAccessKey"],
        }
        assert server.client(**temporary, aws_session_token=keys["SessionToken"]).list_buckets()[
            "Buckets"
        ]
        stranger = server.client(aws_secret_access_key="bar")
        with closing(stranger), pytest.raises(ClientError, match="SignatureDoesNotMatch"):
            stranger.list_buckets()
        server.reset()
        assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["Seed_Data"]
        assert theirs.exists()


def test_the_mode_reaches_neither_lasting_data_nor_the_next_server(tmp_path):
    with pytest.raises(ServerFailed, match="temporary data"), S3Server(tmp_path, lenient=True):
        pass
    assert not any(tmp_path.iterdir())
    with pytest.raises(ServerFailed, match="at least 8 characters"), S3Server(secret_key="foo"):
        pass
