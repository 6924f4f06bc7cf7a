"""`serve --throwaway`, started by the command line."""

from __future__ import annotations

import json
import signal
from contextlib import contextmanager

import boto3
import httpx
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.testing import S3Server
from tests.kit.machines.files import fingerprint
from tests.kit.machines.fork_server import fork_program, run_program
from tests.kit.waiting import wait_until


@contextmanager
def throwaway(folder, *words, stop=signal.SIGTERM, **variables):
    """Yield the `ready` event."""
    (log := folder / "log").write_text("")
    (folder / "tmp").mkdir(exist_ok=True)
    words = ["serve", "--throwaway", "--address=127.0.0.1:0", "--console-address=", *words]
    variables |= {"TMPDIR": str(folder / "tmp"), "OBJSTORE_LOG_FORMAT": "json"}
    process = fork_program(words, variables, log)

    def ready():
        assert process.poll() is None, log.read_text()
        return [line for line in log.read_text().split("\n")[:-1] if "ready_after_s" in line]

    try:
        yield json.loads(wait_until(ready)[0])
    finally:
        process.send_signal(stop)
        process.wait()


def client(server, key="test", secret="x", token=None, *, service="s3", version=None):
    return boto3.client(
        service,
        endpoint_url=server["endpoint"],
        region_name="us-east-1",
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        aws_session_token=token,
        config=Config(signature_version=version, proxies={}),
    )


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with throwaway(tmp_path_factory.mktemp("throwaway"), "--bucket=My_Box") as server:
        yield server


@pytest.mark.parametrize("keys", [("a", "b"), ("testing", "testing", "testing")])
def test_made_up_credentials_work_with_every_mechanism(running, keys):
    client(running, *keys).put_object(Bucket="My_Box", Key="k", Body=b"x")
    with httpx.Client(trust_env=False) as web:
        for version in ("s3", "s3v4"):
            s3 = client(running, *keys, version=version)
            s3.head_object(Bucket="My_Box", Key="k")
            form = s3.generate_presigned_post("My_Box", "k")
            assert web.post(
                form["url"], data=form["fields"], files={"file": version.encode()}
            ).is_success
            url = s3.generate_presigned_url("get_object", {"Bucket": "My_Box", "Key": "k"})
            assert web.get(url).text == version
        assert web.get(url.partition("?")[0]).status_code == 403
    made = client(running, *keys, service="sts").get_session_token()["Credentials"]
    client(
        running, made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]
    ).list_buckets()


def test_real_keys_are_checked_and_never_become_root(running):
    iam = client(running, service="iam")
    iam.create_user(UserName="ada")
    used, unused = (iam.create_access_key(UserName="ada")["AccessKey"] for _ in range(2))
    iam.delete_access_key(UserName="ada", AccessKeyId=unused["AccessKeyId"])
    for key, secret, code in (
        (used["AccessKeyId"], used["SecretAccessKey"], "AccessDenied"),
        (used["AccessKeyId"], "wrong", "SignatureDoesNotMatch"),
        (unused["AccessKeyId"], unused["SecretAccessKey"], "InvalidAccessKeyId"),
    ):
        with pytest.raises(ClientError, match=code):
            client(running, key, secret).list_objects_v2(Bucket="My_Box")


def test_it_says_what_it_is_and_leaves_nothing_behind(tmp_path):
    for stop, left in ((signal.SIGKILL, 1), (signal.SIGTERM, 0)):
        with throwaway(tmp_path, stop=stop) as server:
            assert server["notices"][0].startswith("THROWAWAY For tests only")
            assert client(server).list_buckets()["Buckets"] == []
            client(server).create_bucket(Bucket="box")
        assert len([*(tmp_path / "tmp").iterdir()]) == left


def test_it_refuses_an_existing_store(tmp_path):
    with S3Server(tmp_path, syncs=False):
        pass
    before = fingerprint(tmp_path)
    for words, variables in (
        (["serve", "--throwaway", tmp_path], {}),
        (["serve", "--throwaway"], {"OBJSTORE_DIRS": str(tmp_path)}),
        (["server", tmp_path], {"OBJSTORE_THROWAWAY": "true"}),
        (["serve", "--throwaway", "--workers=2"], {}),
    ):
        done = run_program([*words, "--address=127.0.0.1:0"], variables)
        assert (done.returncode, "never opens an existing store" in done.stderr) == (2, True)
    assert fingerprint(tmp_path) == before
