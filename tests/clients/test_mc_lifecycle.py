"""`mc ilm rule` against a node with workers."""

from __future__ import annotations

import json

import pytest

from objstore.cli.admin.lifecycle_file import read_rule_file
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.syntax import xml
from objstore.testing import S3Server
from tests import needs
from tests.clients.test_minio_tools import Mc


@pytest.mark.system
def test_mc_manages_rules(tmp_path):
    needs.require("mc")
    with S3Server(buckets=("box", "copy"), arguments=("--workers", "2"), syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        s3 = server.client("s3")
        legacy = {"ID": "old", "Prefix": "tmp/", "Status": "Enabled", "Expiration": {"Days": 9}}
        s3.put_bucket_lifecycle(Bucket="box", LifecycleConfiguration={"Rules": [legacy]})
        for options in (
            "--expire-days 1",
            "--prefix logs/ --tags 'a=1&b=2' --size-gt 1KiB --expire-days 30 --transition-days 0 --transition-tier GLACIER",
            "--noncurrent-expire-days 7 --expire-delete-marker",
            "--noncurrent-expire-newer 3",
            "--size-lt 1MiB --noncurrent-transition-days 2 --noncurrent-transition-tier REDUCED_REDUNDANCY",
        ):
            mc(f"ilm rule add {options} s/box")
        assert "logs/" in mc("ilm rule ls s/box")
        rules = s3.get_bucket_lifecycle_configuration(Bucket="box")["Rules"]
        assert rules[0] == s3.get_bucket_lifecycle(Bucket="box")["Rules"][0] == legacy
        rule_id = rules[1]["ID"]
        mc(f"ilm rule edit --id {rule_id} --expire-days 2 s/box")
        assert rule_id in s3.put_object(Bucket="box", Key="k")["Expiration"]
        assert "Expiration" in mc("stat s/box/k")

        all_versions = "ilm rule add --expire-days 1 --expire-all-object-versions s/box"
        assert "extension ExpiredObjectAllVersions" in mc(all_versions, fails=True)
        tier = "ilm rule add --transition-days 1 --transition-tier WARM s/box"
        assert "Remote tiers are not supported" in mc(tier, fails=True)

        exported = mc("ilm rule export s/box")
        assert json.loads(exported)["Rules"][1]["Expiration"] == {"Days": 2}
        mc("ilm rule import s/copy", stdin=exported)
        assert json.loads(mc("ilm rule export s/copy"))["Rules"] == json.loads(exported)["Rules"]
        for text in (exported, mc("--json ilm rule export s/box")):
            document = read_rule_file(text.encode()).rules.encode()
            assert len(parse_lifecycle(xml.decode(document, bytes_max=len(document))).rules) == 6

        mc(f"ilm rule rm --id {rule_id} s/box")
        assert len(s3.get_bucket_lifecycle_configuration(Bucket="box")["Rules"]) == 5
        mc("ilm rule rm --all --force s/box")
        mc("ilm rule ls s/box", fails=True)
