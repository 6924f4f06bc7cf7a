"""The cut-over procedure of docs/import.md, between two buckets of one server."""

from __future__ import annotations

import os
import signal
import subprocess
from datetime import UTC, datetime

import pytest

from tests.kit.clients.importing import PROGRAM, bucket_state, import_environment
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system


def test_a_watch_follows_the_source_until_the_cut_over(server, s3, bucket, tmp_path):
    """The listings of objstore omit locks, so only the periodic recheck finds their changes."""
    old, new, report = f"{bucket}-old", f"{bucket}-new", tmp_path / "report"
    s3.create_bucket(Bucket=old, ObjectLockEnabledForBucket=True)
    for key in ("held", "marked", "revived"):
        s3.put_object(Bucket=old, Key=key, Body=b"1")
    marker = s3.delete_object(Bucket=old, Key="revived")["VersionId"]
    url, held = server.endpoint_url, {"Bucket": old, "Key": "held"}
    command = [PROGRAM, "import", f"{url}/{old}", "--to", f"{url}/{new}", "--report", report]
    environment = os.environ | import_environment(server, server, tmp_path)

    def is_followed():
        return bucket_state(s3, new) == bucket_state(s3, old)

    with subprocess.Popen([*command, "--watch", "--interval", "20ms"], env=environment) as watch:
        try:
            wait_until(report.exists, "the first pass")
            s3.delete_object(Bucket=old, Key="marked")
            s3.delete_object(Bucket=old, Key="revived", VersionId=marker)
            s3.put_object(Bucket=old, Key="added", Body=b"2")
            for status in ("ON", "OFF"):
                s3.put_object_legal_hold(**held, LegalHold={"Status": status})
                wait_until(is_followed, f"the legal hold {status}")
            watch.send_signal(signal.SIGINT)
            assert watch.wait(60) == 130
        finally:
            watch.kill()

    until = datetime(2090, 1, 1, tzinfo=UTC)
    s3.put_object_retention(**held, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
    s3.delete_object(Bucket=old, Key="added")
    for options in (["--deep"], ["--verify", "--deep"]):
        subprocess.run([*command, *options], env=environment, check=True)
    assert is_followed()
