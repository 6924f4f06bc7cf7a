"""A test server with a production setup file."""

from __future__ import annotations

import boto3
import pytest
from botocore.exceptions import ClientError

from objstore.testing import S3Server, ServerFailed

PRODUCTION = """
[buckets.box]
encryption.Rules = [{ ApplyServerSideEncryptionByDefault = { SSEAlgorithm = "aws:kms", KMSMasterKeyID = "alias/prod" } }]
notification.QueueConfigurations = [{ QueueArn = "arn:aws:sqs:us-east-1:111122223333:jobs", Events = ["s3:ObjectCreated:*"] }]

[users.reader]
secret_key = { file = "absent" }
policies = ["AmazonS3ReadOnlyAccess"]

[users.keyless]
access_key = ""

[users.writer]
policies = ["AmazonS3FullAccess"]

[service_accounts.nightly]
user = "writer"
"""


@pytest.fixture(scope="module")
def s3_server(tmp_path_factory):
    path = tmp_path_factory.mktemp("setup") / "setup.toml"
    path.write_text(PRODUCTION, encoding="utf-16", newline="\r\n")
    with S3Server(setup_file=path, syncs=False, aws_rules=True, beside_moto=True) as server:
        yield server


def test_a_reset_returns_to_the_declared_state(s3_server, s3_client_for):
    reader, nightly = s3_client_for("reader"), s3_client_for("nightly")
    for _ in range(3):
        assert reader.list_objects_v2(Bucket="box")["KeyCount"] == 0
        nightly.put_object(Bucket="box", Key="k")
        with pytest.raises(ClientError, match="AccessDenied"):
            reader.delete_object(Bucket="box", Key="k")
        s3_server.client("iam").create_user(UserName="undeclared")
        s3_server.reset()


def test_the_environment_has_the_keys_of_a_user(s3_server):
    with s3_server.environment(user="reader"), pytest.raises(ClientError, match="AccessDenied"):
        boto3.client("s3").put_object(Bucket="box", Key="k")


def test_the_keys_that_moto_sets_do_not_make_a_user_root(s3_server):
    moto = s3_server.client(aws_access_key_id="FOOBARKEY", aws_secret_access_key="FOOBARSECRET")
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        moto.list_buckets()


@pytest.mark.parametrize("name", ["keyless", "raeder", ""])
def test_a_user_without_a_key_is_an_error(s3_client_for, name):
    with pytest.raises(ValueError, match="reader, writer, nightly"):
        s3_client_for(name)


def test_an_invalid_file_is_reported_with_its_place(tmp_path):
    path = tmp_path / "setup.toml"
    path.write_text("[users.app]\npolicy = 1")
    with pytest.raises(ValueError, match=r"users\.app\.policy"):
        S3Server(setup_file=path)
    path.write_text("[users.app]\npolicies = ['absent']")
    with pytest.raises(ServerFailed, match=r"users\.app"), S3Server(setup_file=path):
        pass
