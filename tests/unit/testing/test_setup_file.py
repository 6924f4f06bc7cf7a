"""A test server with a production setup file."""

from __future__ import annotations

import json

import boto3
import pytest
from botocore.exceptions import ClientError

from objstore.config.minio.variables import MinioVariables
from objstore.testing import S3Server, ServerFailed
from objstore.testing.program import MINIO_OPTIONS
from tests.kit.production_setup import NOTES, ROLE, check_production, write_production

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
    path.write_text("[users.app]\npath = 'no slashes'")
    with pytest.raises(ServerFailed, match=r"users\.app"), S3Server(setup_file=path):
        pass


def test_a_file_works_whatever_it_refers_to(tmp_path):
    with S3Server(setup_file=write_production(tmp_path), syncs=False) as server:
        check_production(server.client(), lambda name: server.client(user=name))
        assert [note for note in NOTES if note not in server.ask("setup_notice")] == []

        everyone = {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}
        trust = json.dumps({"Version": "2012-10-17", "Statement": everyone})
        server.client("iam").create_role(RoleName="deployer", AssumeRolePolicyDocument=trust)
        sts = server.client("sts", user="app")
        keys = sts.assume_role(RoleArn=ROLE, RoleSessionName="ci")["Credentials"]
        role = server.client(
            aws_access_key_id=keys["AccessKeyId"],
            aws_secret_access_key=keys["SecretAccessKey"],
            aws_session_token=keys["SessionToken"],
        )
        assert role.get_object(Bucket="photos", Key="k")["Body"].read() == b"v"


def test_a_file_stays_applied_across_a_restart(tmp_path):
    with S3Server(setup_file=write_production(tmp_path), syncs=False) as server:
        server.restart()
        assert "already applied" in server.log_path.read_text(encoding="utf-8")
        check_production(server.client(), lambda name: server.client(user=name))


@pytest.mark.parametrize("minio_dialect", [False, True])
def test_the_dialect_decides_whether_a_deny_covers_versions(tmp_path, minio_dialect):
    path = write_production(tmp_path)
    with S3Server(setup_file=path, syncs=False, minio_dialect=minio_dialect) as server:
        app = server.client(user="app")
        version = app.put_object(Bucket="locked", Key="k")["VersionId"]
        objects = {"Objects": [{"Key": "k", "VersionId": version}]}
        assert ("Errors" in app.delete_objects(Bucket="locked", Delete=objects)) == minio_dialect


def test_the_dialect_has_every_flag_of_the_command_server():
    flags = {name for name, value in MinioVariables({}).settings().items() if value is True}
    flags.remove("bucket_directories")  # It concerns the volumes, not requests.
    assert {option[2:].replace("-", "_") for option in MINIO_OPTIONS} == flags
