"""The command `objstore-node scrub`, on a store that it opens itself."""

from __future__ import annotations

import json
from random import Random

from objstore.cli.admin import api
from objstore.cli.scrub import _name, _status_lines
from objstore.testing import S3Server
from tests.kit.machines.corruptions import shard_files
from tests.unit.cli.admin.conftest import command

__all__ = ["command"]


def test_an_operator_finds_and_lists_a_lost_object(command, tmp_path, monkeypatch) -> None:
    data = tmp_path / "data"
    with S3Server(data, buckets=["box"]) as server:
        server.client().put_object(Bucket="box", Key="a\x1b[2J", Body=Random(1).randbytes(200_000))
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", server.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", server.secret_key)

    def run(line):
        result = command(f"scrub {line}", data=data)
        return result.return_value, result.stdout

    assert run("list") == (0, "No unrecoverable objects.\n")
    assert json.loads(run("pause --json")[1])["state"] == "paused"
    shard_files([data])[0].unlink()
    code, text = run("start box --wait")
    assert code == 1
    assert "Last pass: bucket box, complete" in text
    assert "1 fault found, 0 repaired, 1 object unrecoverable" in text
    code, text = run("list")
    assert code == 1
    assert text.startswith(
        "box/a\\x1b[2J: block 0: too few intact shards are left (shard is missing"
    )
    code, text = run("status --wait")
    assert (code, text.splitlines()[-1][:31]) == (1, "UNRECOVERABLE: 1 damaged object")


def test_progress_and_entries_are_described() -> None:
    current = {"bucket": "", "started": "T", "ended": None, "percent": 12.5, "skipped": ["why"]}
    current |= {"objects": 1000, "objects_total": 8000, "bytes": 1024, "bytes_total": 8192}
    current |= {"found": 2, "repaired": 2, "unrecoverable": 0, "number": 1, "result": "running"}
    status = {"state": "running", "current": current, "interval_s": 0, "unrecoverable": 0}
    status |= {"rate_bytes": 1} | dict.fromkeys(("last", "last_complete", "next"))
    assert list(_status_lines(api.decode(api.ScrubStatus, status))) == [
        "The scrub is running.",
        "Current pass: the whole store, started T",
        "  12.5% done: 1,000 of 8,000 objects, 1.0 KiB of 8.0 KiB",
        "  2 faults found, 2 repaired, 0 objects unrecoverable",
        "  SKIPPED: why",
        "Last complete pass over the whole store: none",
        "No passes are scheduled, because scrub_interval_s is 0.",
    ]
    fields = ("bucket", "key", "version_id", "upload_id")
    entries = (("b", "k", "v", "u"), ("b", "k", "", "u"), ("b", "", "", ""))
    named = [dict(zip(fields, entry, strict=True), cause="", found="T") for entry in entries]
    assert [_name(api.decode(api.UnrecoverableObject, one)) for one in named] == [
        "b/k (version v)",
        "b/k (upload u)",
        "catalog of b",
    ]
