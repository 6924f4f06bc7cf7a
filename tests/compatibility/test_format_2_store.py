"""A stored sample of catalog format 2 must stay readable, and its settings must stay in force."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.released import differences
from tests.kit.machines.mixed_cluster import CURRENT
from tests.samples.write_format_2_store import ARCHIVE, BUCKET, complete_upload, state_of
from tests.samples.write_full_stores import WRITTEN_AT, deployment, unpack


@pytest.mark.system
def test_sample_of_format_2_is_complete_and_enforced(tmp_path):
    unpack(ARCHIVE, tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text(encoding="utf-8"))
    with deployment("single", tmp_path, WRITTEN_AT + timedelta(minutes=10)) as server:
        server.start_all()
        s3 = server.client(0)
        assert list(differences(expected, state_of(s3))) == []
        complete_upload(s3, "open")
        completed = s3.get_object(**BUCKET, Key="open")
        assert completed["Body"].read() == b"part"
        assert completed["ObjectLockMode"] == "GOVERNANCE"
        for key in ("held", "compliance"):
            version = {**BUCKET, "Key": key, "VersionId": expected[key]["VersionId"]}
            with pytest.raises(ClientError, match="AccessDenied"):
                s3.delete_object(**version, BypassGovernanceRetention=True)
        server.stop(0)
        checked = server.run(CURRENT, "check", *map(str, server.directories(0)))
        assert checked.returncode == 0, checked.stdout + checked.stderr
