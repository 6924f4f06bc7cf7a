"""OpenTofu with the AWS provider: each configuration is applied, plans no change afterwards, and is destroyed."""

from __future__ import annotations

import shutil

import pytest

from tests.conftest import PROGRAMS

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended]


def test_lock_lifecycle_and_encryption_plan_no_change(shell, s3, bucket):
    installed = shell.built("opentofu")
    shutil.copy(PROGRAMS / "data_services.tf", shell.folder)

    def tofu(*arguments):
        program = str(installed / "bin" / "tofu")
        # The provider reads bucket tags from the host ACCOUNT.ENDPOINT. With the server as its proxy, it needs no DNS record.
        variables = {"HTTP_PROXY": shell.server.endpoint_url, "AWS_EC2_METADATA_DISABLED": "true"}
        return shell.run(program, *arguments, "-no-color", **variables)

    tofu("init", f"-plugin-dir={installed / 'plugins'}", f"-backend-config=bucket={bucket}")
    for days in ("-var=days=1", "-var=days=30"):
        tofu("apply", "-auto-approve", days)
        assert "No changes." in tofu("plan", "-detailed-exitcode", days)
    state = s3.head_object(Bucket=bucket, Key="data-services.tfstate")
    assert state["ServerSideEncryption"] == "AES256"
    tofu("destroy", "-auto-approve", "-var=days=30")
    assert not [one for one in s3.list_buckets()["Buckets"] if one["Name"].startswith("tofu-")]
