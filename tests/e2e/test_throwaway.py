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
from tests.kit.production_setup import NOTES, check_production, write_production
from tests.kit.waiting import wait_until

LOCALSTACK = "localhost.localstack.cloud"


@contextmanager
def throwaway(folder, *words, command="serve", stop=signal.SIGTERM, **variables):
    """Yield the `ready` event."""
    (log := folder / "log").write_text("")
    (folder / "tmp").mkdir(exist_ok=True)
    words = [command, "--throwaway", "--address=127.0.0.1:0", "--console-address=", *words]
    variables |= {"MINIO_BROWSER": "off"} if command == "server" else {}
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


@pytest.mark.parametrize("command", ["serve", "server"])
def test_a_production_file_works_with_the_secrets_that_are_available(tmp_path, command):
    option, secret = f"--setup-file={write_production(tmp_path)}", "secret-of-the-app"
    with throwaway(tmp_path, option, command=command, APP_SECRET=secret) as server:
        check_production(client(server), lambda name: client(server, name, secret))
        with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
            client(server, "app", "wrong").list_buckets()
        with pytest.raises(ClientError, match="AccessDenied"):
            client(server, "objstore", "any").list_buckets()
        client(server, "objstore-root", "objstore-dev").list_buckets()
        notices = " ".join(server["notices"])
        assert [note for note in (*NOTES, "absent: reader") if note not in notices] == []
        assert "setup" not in web(server, "/_/health/ready").text


def test_a_notification_stays_if_the_server_has_its_target(tmp_path, closed_address):
    rule = '{ QueueArn = "arn:minio:sqs::jobs:webhook", Events = ["s3:ObjectCreated:*"] }'
    (path := tmp_path / "setup.toml").write_text(
        f"buckets.box.notification.QueueConfigurations = [{rule}]"
    )
    target = {
        "MINIO_NOTIFY_WEBHOOK_ENABLE_jobs": "on",
        "MINIO_NOTIFY_WEBHOOK_ENDPOINT_jobs": f"http://{closed_address}",
    }
    with throwaway(tmp_path, f"--setup-file={path}", command="server", **target) as server:
        assert client(server).get_bucket_notification_configuration(Bucket="box")[
            "QueueConfigurations"
        ]


def test_an_invalid_setup_file_stops_the_start(tmp_path):
    (path := tmp_path / "setup.toml").write_text("[buckets.box]\ninventory = [{ Id = 1 }]")
    words = ["serve", "--throwaway", "--address=127.0.0.1:0", "--console-address="]
    done = run_program([*words, f"--setup-file={path}"], {"TMPDIR": str(tmp_path)})
    assert (done.returncode, "buckets.box.inventory" in done.stderr) == (2, True)


def web(server, path, host="localhost", method="GET"):
    headers = {"Host": f"{host}:4566"}
    return httpx.request(method, server["endpoint"] + path, headers=headers, trust_env=False)


def test_it_answers_the_probes_of_localstack(running):
    for host in ("localstack", LOCALSTACK, f"s3.{LOCALSTACK}"):
        assert (
            web(running, "/_localstack/health?reload", host).json()["services"]["s3"] == "running"
        )
    assert web(running, "/_localstack/health", method="HEAD").status_code == 200
    assert '"completed": true,' in web(running, "/_localstack/init/ready").text
    assert web(running, "/_localstack/init").json()["completed"]["READY"]
    assert "Ready." in running["notices"]
    assert '"s3": "available"' in web(running, "/health").text
    client(running).create_bucket(Bucket="health")
    assert web(running, "/health").status_code == 403
    assert web(running, "/_localstack/health", f"health.s3.{LOCALSTACK}").status_code == 403


@pytest.fixture(scope="module")
def site(running):
    s3 = client(running)
    s3.create_bucket(Bucket="my.site")
    s3.put_object(Bucket="my.site", Key="index.html", Body=b"home", ACL="public-read")
    website = {"IndexDocument": {"Suffix": "index.html"}}
    s3.put_bucket_website(Bucket="my.site", WebsiteConfiguration=website)


@pytest.mark.usefixtures("site")
@pytest.mark.parametrize(
    ("prefix", "path"),
    [
        ("", "/my.site/index.html"),
        ("s3.", "/my.site/index.html"),
        ("s3.eu-west-1.", "/my.site/index.html"),
        ("my.site.", "/index.html"),
        ("my.site.s3.", "/index.html"),
        ("my.site.s3.us-gov-west-1.", "/index.html"),
        ("my.site.s3-eu-west-1.", "/index.html"),
        ("my.site.s3.dualstack.eu-west-1.", "/index.html"),
        ("my.site.s3-website.", "/"),
        ("my.site.s3-website.eu-west-1.", "/"),
        ("my.site.s3-website-us-east-1.", "/"),
    ],
)
def test_it_knows_the_host_names_of_localstack(running, prefix, path):
    assert web(running, path, prefix + LOCALSTACK).text == "home"


def test_a_real_key_signs_for_a_regional_host(running):
    def with_host(host, service):
        made = client(running, "objstore", "objstore-dev", service=service)
        made.meta.events.register(
            "before-sign", lambda request, **_: request.headers.add_header("Host", host)
        )
        return made

    assert with_host(f"s3.eu-west-1.{LOCALSTACK}", "s3").head_bucket(Bucket="My_Box")
    assert with_host(f"sts.{LOCALSTACK}", "sts").get_caller_identity()["Account"]


@pytest.mark.usefixtures("site")
@pytest.mark.parametrize(
    "name", ["localhost", "us-east-1.localhost", "localstack", "host.docker.internal"]
)
def test_a_bucket_may_precede_the_other_names_of_localstack(running, name):
    assert web(running, "/index.html", f"my.site.s3.{name}:4566").text == "home"
    assert web(running, "/my.site/index.html", f"s3.{name}:4566").text == "home"


def test_an_ordinary_server_does_not_imitate_localstack():
    with S3Server(syncs=False) as server:
        assert server.get("/_localstack/health")[0] in {400, 404}
