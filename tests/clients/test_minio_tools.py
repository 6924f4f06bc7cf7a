"""MinIO's admin clients: minio-py's `MinioAdmin`, and `mc` against a node with workers and against a cluster."""

from __future__ import annotations

import json
import os
import shlex
import subprocess

import pytest
from minio import Minio, MinioAdmin
from minio.credentials import StaticProvider
from minio.error import MinioAdminException, S3Error

from objstore.testing import S3Server
from tests import needs
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until

SECRET = "eight888"
READ_BOX = {
    "Version": "2012-10-17",
    "Statement": [
        {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::box/*"]}
    ],
}


def test_minio_py():
    with S3Server(buckets=("box", "minio"), syncs=False) as server:
        host = server.endpoint_url.removeprefix("http://")
        keys = StaticProvider(server.access_key, server.secret_key)
        admin = MinioAdmin(endpoint=host, credentials=keys, secure=False)
        admin.user_add("app", SECRET)
        admin.group_add("team", ["app"])
        admin.policy_add("read", policy=READ_BOX)
        admin.policy_set("read", group="team")
        assert json.loads(admin.policy_info("read")) == READ_BOX
        assert json.loads(admin.user_info("app"))["memberOf"] == ["team"]
        app = Minio(
            endpoint=host, access_key="app", secret_key=SECRET, secure=False, region="us-east-1"
        )
        with pytest.raises(S3Error, match="AccessDenied"):
            app.remove_object("box", "k")

        for number in range(3):  # makes the implied policy longer than one chunk of the encryption
            admin.policy_add(
                f"wide{number}",
                policy={"Statement": {**READ_BOX["Statement"][0], "Sid": "x" * 5800}},
            )
        admin.policy_set("wide0,wide1,wide2", user="app")
        own = MinioAdmin(endpoint=host, credentials=StaticProvider("app", SECRET), secure=False)
        own.add_service_account(access_key="wide", secret_key=SECRET)
        assert (
            len(json.loads(json.loads(own.get_service_account("wide"))["policy"])["Statement"]) == 4
        )

        created = json.loads(admin.add_service_account(policy=READ_BOX))["credentials"]
        assert (
            json.loads(json.loads(admin.get_service_account(created["accessKey"]))["policy"])
            == READ_BOX
        )
        admin.bucket_quota_set("box", 1000)
        assert json.loads(admin.bucket_quota_get("box"))["quota"] == 1000
        assert json.loads(admin.info())["buckets"] == {"count": 2}
        with pytest.raises(MinioAdminException, match="not implemented"):
            admin.top_locks()


class Mc:
    """Runs `mc` with the alias `s` for root, and one for each further access key."""

    def __init__(self, folder, url, access_key, secret_key):
        self.folder = folder
        self.host = url.removeprefix("http://")
        self.environment = {"HOME": str(folder), "PATH": os.environ["PATH"], "MC_UPDATE": "off"}
        self.environment["MC_HOST_s"] = f"http://{access_key}:{secret_key}@{self.host}"
        for name in ("app", "reader"):
            self.environment[f"MC_HOST_{name}"] = f"http://{name}:{SECRET}@{self.host}"
        (folder / "read.json").write_text(json.dumps(READ_BOX))

    def __call__(self, line, *, fails=False, stdin=None, **more):
        done = subprocess.run(
            [needs.program("mc"), *shlex.split(line)],
            cwd=self.folder,
            input=stdin,
            env=self.environment | more,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        output = done.stdout + done.stderr
        assert fails is None or bool(done.returncode) == fails, f"mc {line}: {output}"
        return output


@pytest.mark.system
def test_mc_with_signature_version_2(tmp_path):
    needs.require("mc")
    with S3Server(arguments=("--signature-v2",), syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        mc(
            f"alias set old {server.endpoint_url} {server.access_key} {server.secret_key} --api S3v2"
        )
        mc("mb --with-lock old/box")
        mc("encrypt set sse-s3 old/box")
        mc("cp --tags a=b read.json 'old/box/day=3/a b'")
        mc("legalhold set 'old/box/day=3/a b'")
        mc("retention set governance 1d 'old/box/day=3/a b'")
        mc("ilm rule add --expire-days 3 old/box")
        assert json.loads(mc("cat 'old/box/day=3/a b'")) == READ_BOX
        assert "a b" in mc("ls --recursive --versions old/box")
        head = server.client().head_object(Bucket="box", Key="day=3/a b")
        assert (head["ObjectLockLegalHoldStatus"], head["ObjectLockMode"]) == ("ON", "GOVERNANCE")


@pytest.mark.system
def test_mc_with_workers(tmp_path):
    needs.require("mc")
    with S3Server(buckets=("box", "minio"), arguments=("--workers", "2"), syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        for _ in range(2):  # an init script runs at every start
            mc(f"admin user add s app {SECRET}")
            mc("admin policy create s read read.json")
            mc("admin policy attach s readwrite --user app")
            mc("admin group add s team app")
        assert "readwrite" in mc("admin user list s")
        mc("cp --tags keep=yes --attr color=red read.json app/box/tagged")
        mc("cp read.json app/box/plain")
        assert mc("find app/box --tags keep=yes").split() == ["app/box/tagged"]
        assert mc("find app/box --metadata X-Amz-Meta-Color=red").split() == ["app/box/tagged"]
        assert "Objects count: 2" in mc("stat app/box")
        assert "restart" not in mc("admin config set s compression extensions=.log")
        mc("admin config reset app compression", fails=True)
        assert "enable=on allow_encryption=off" in mc("admin config get s compression")

        mc(
            f"admin user svcacct add s app --access-key reader --secret-key {SECRET} --policy read.json"
        )
        assert json.loads(mc("cat reader/box/plain")) == READ_BOX
        mc("cp read.json reader/box/denied", fails=True)
        assert "reader" in mc("admin accesskey ls app")
        mc("admin accesskey disable s reader")
        assert "disabled" in mc("admin accesskey info s reader")
        mc("cat reader/box/plain", fails=True)

        mc("quota set s/box --size 1MiB")
        assert "1.0 MiB" in mc("quota info s/box")
        info = mc("admin info s")
        assert "2 Buckets, 2 Objects" in info
        assert "1 drive online" in info
        assert "not implemented" in mc("admin config get s region", fails=True)
        wrong = f"alias set typo {server.endpoint_url} {server.access_key} wrong-secret"
        assert "signature" in mc(wrong, fails=True, AWS_REGION="us-east-1")
        assert mc("ls s/minio") == ""


@pytest.mark.system
def test_mc_in_a_cluster(tmp_path, etcd_program):
    needs.require("mc")
    with MixedCluster(tmp_path / "cluster", tuned=SMALL) as cluster:
        cluster.start_all()
        first, second = (Mc(tmp_path, cluster.url(node), *ROOT_KEYS) for node in (0, 1))
        first("mb s/box")
        first("cp read.json s/box/k")
        first(
            f"admin user svcacct add s {ROOT_KEYS[0]} --access-key reader --secret-key {SECRET} --policy read.json"
        )
        wait_until(
            lambda: "Statement" in second("cat reader/box/k", fails=None), "the key to reach node 1"
        )

        def info_shows(*texts):
            shown = second("admin info s", fails=None)
            return all(text in shown for text in texts)

        wait_until(
            lambda: info_shows("3/3 OK", "3 drives online", "1 Object"), "three online nodes"
        )
        cluster.stop(2)
        wait_until(lambda: info_shows("1 node offline", "1 drive offline"), "an offline node")
