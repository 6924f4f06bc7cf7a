"""A stored sample of catalog format 3 must stay readable, and its feed token must stay valid, also in a restored backup."""

from __future__ import annotations

import json
import shutil
from datetime import timedelta

import pytest

from tests.compatibility.released import differences
from tests.kit.clients.change_feed import read_feed
from tests.kit.machines.mixed_cluster import CURRENT
from tests.samples.write_format_3_store import ARCHIVE, BUCKET
from tests.samples.write_full_stores import WRITTEN_AT, deployment, unpack


@pytest.mark.system
def test_sample_of_format_3_keeps_its_feed_through_a_backup(tmp_path):
    unpack(ARCHIVE, tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text(encoding="utf-8"))
    with deployment("single", tmp_path, WRITTEN_AT + timedelta(minutes=10)) as server:
        (data,), backup = map(str, server.directories(0)), str(tmp_path / "backup")

        def command(*words):
            done = server.run(CURRENT, *words)
            assert done.returncode == 0, done.stdout + done.stderr

        command("check", data)
        command("backup", data, "--to", backup)
        server.start_all()
        server.client(0).put_object(Bucket=BUCKET, Key="after-the-backup", Body=b"")
        changes, late = read_feed(server, 0, BUCKET, expected["token"])
        assert list(differences(expected["changes"], changes[:-1])) == []
        server.stop(0)
        shutil.rmtree(data)
        command("restore", str(next((tmp_path / "backup").glob("20*"))), "--to", data)
        server.start_all()
        assert read_feed(server, 0, BUCKET, expected["token"])[0] == changes[:-1]
        assert server.admin(0, f"buckets/{BUCKET}/changes?token={late}")["gap"]
