"""OpenTofu with the AWS provider: each configuration is applied, plans no change afterwards, and is destroyed."""

from __future__ import annotations

import shutil
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from objstore.testing import S3Server
from tests.conftest import PROGRAMS

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended]


def initialize(shell, program, *options):
    """Return a function that runs OpenTofu in a folder with one configuration file."""
    installed = shell.built("opentofu")
    shutil.copy(PROGRAMS / program, shell.folder)

    def tofu(*arguments):
        program = str(installed / "bin" / "tofu")
        # The provider reads bucket tags from the host ACCOUNT.ENDPOINT. With the server as its proxy, it needs no DNS record.
        variables = {"HTTP_PROXY": shell.server.endpoint_url, "AWS_EC2_METADATA_DISABLED": "true"}
        return shell.run(program, *arguments, "-no-color", **variables)

    tofu("init", f"-plugin-dir={installed / 'plugins'}", *options)
    return tofu


def apply_and_destroy(tofu, s3, *variables):
    for variable in variables:
        tofu("apply", "-auto-approve", f"-var={variable}")
        assert "No changes." in tofu("plan", "-detailed-exitcode", f"-var={variable}")
    tofu("destroy", "-auto-approve", f"-var={variables[-1]}")
    assert not [one for one in s3.list_buckets()["Buckets"] if one["Name"].startswith("tofu-")]


def test_lock_lifecycle_and_encryption_plan_no_change(shell, s3, bucket):
    tofu = initialize(shell, "data_services.tf", f"-backend-config=bucket={bucket}")
    apply_and_destroy(tofu, s3, "days=1", "days=30")
    state = s3.head_object(Bucket=bucket, Key="data-services.tfstate")
    assert state["ServerSideEncryption"] == "AES256"


class Webhook(BaseHTTPRequestHandler):
    """Accepts every event."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()


@pytest.fixture
def targets(shell):
    """Register a webhook as `hook`, and a second server with the bucket `replica` as `site-b`."""

    def target(*arguments):
        server, node = shell.server, str(Path(sys.executable).with_name("objstore-node"))
        root = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }
        shell.run(node, "target", *arguments, "--url", server.endpoint_url, **root)

    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as hook,
        S3Server(buckets="replica") as remote,
    ):
        Thread(target=hook.serve_forever, daemon=True).start()
        remote.client().put_bucket_versioning(
            Bucket="replica", VersioningConfiguration={"Status": "Enabled"}
        )
        keys = ("-o", f"access_key={remote.access_key}", "-o", f"secret_key={remote.secret_key}")
        target("add", "hook", "webhook", f"http://127.0.0.1:{hook.server_port}/")
        target("add", "site-b", "s3", remote.endpoint_url, *keys)
        yield
        hook.shutdown()
    for name in ("hook", "site-b"):
        target("remove", name)


@pytest.mark.usefixtures("targets")
def test_bucket_services_plan_no_change(shell, s3):
    apply_and_destroy(initialize(shell, "bucket_services.tf"), s3, "changed=false", "changed=true")
