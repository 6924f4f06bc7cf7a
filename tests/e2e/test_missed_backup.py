"""The record of the last backup, and the off-site copy of docs/backups.md. `test_backends.py` covers clusters and workers."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.drive_management.last_backup import (
    decode_record,
    encode_record,
    encode_time,
    write_last_backup,
)
from objstore.health.backups import BackupStatus
from objstore.model.reports.backup_result import BackupResult
from objstore.storage.layout import LAST_BACKUP_NAME
from objstore.testing import S3Server
from tests.e2e.test_backup_damage import LARGE
from tests.e2e.test_clients_docs import LABELLED, ROOT
from tests.kit.machines.fork_server import command_proxy, run_program
from tests.kit.machines.mixed_cluster import http_get
from tests.needs import require

DAILY = ("--backup-interval-s", "1d")


def run_status(server, *words):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    stopped = [f"--data={one}" for one in server.directories]
    where = stopped if server.has_ended else ["--url", server.endpoint_url]
    return run_program(["status", *words, *where], keys)


def is_overdue(server):
    done = run_status(server, "--json")
    status = json.loads(done.stdout)
    found = status["backup"]["is_overdue"]
    assert ("backup" in status["problems"], done.returncode >= found) == (found, True)
    if not server.has_ended:
        assert f"objstore_backup_overdue {found:d}" in str(
            http_get(f"{server.endpoint_url}/_/metrics")
        )
        http_get(f"{server.endpoint_url}/_/health/ready")
    return found


@pytest.mark.system
def test_only_a_recent_and_complete_backup_counts(tmp_path):
    directories, config = [tmp_path / "a", tmp_path / "b"], tmp_path / "objstore.toml"
    config.write_text(f"dirs = {json.dumps([*map(str, directories)])}", encoding="utf-16")

    def back_up(*words):
        done = run_program(["backup", "--json", "--to", tmp_path / "to", *words], {})
        return done.returncode, json.loads(done.stdout)["is_recorded"]

    with S3Server(directories, arguments=DAILY, syncs=False) as server:
        assert back_up(directories[0]) == (1, False)
        assert back_up(*directories, "--then", "echo no; exit 3") == (1, False)
        obstacles = [one / LAST_BACKUP_NAME for one in directories]
        for path in obstacles:
            path.mkdir()
        assert back_up(*directories) == (0, False)
        assert is_overdue(server)
        server.stop()
        assert is_overdue(server)
        (record := obstacles[1]).rmdir()
        assert back_up("--config", config) == (0, True)
        assert not is_overdue(server)
        assert not is_overdue(server.start())
        finished = decode_record(record.read_bytes()).finished
        for hours, expected in ((-31, True), (-29, False), (1000, True)):
            record.write_bytes(encode_time(finished + hours * 3_600_000))
            assert is_overdue(server) == expected
        assert back_up(*directories) == (0, True)
        assert not is_overdue(server)


@pytest.mark.system
def test_status_shows_what_was_left_out_and_a_later_failure(tmp_path):
    def record(outcome, finished, **fields):
        result = BackupResult(outcome=outcome, finished=finished, **fields)
        write_last_backup(server.directories, result)

    with S3Server([tmp_path / "a", tmp_path / "b"], syncs=False) as server:
        record("complete", 1_799_114_400_000, excluded_buckets=("cache", "logs"))
        record("incomplete", 1_799_200_800_000, problems=("box/\x1b[2J\udcff is lost",) * 12)
        done = run_status(server)
        assert done.stdout.splitlines()[-17:] == [
            "Last backup: 2027-01-05 02:00:00 UTC",
            "  Buckets left out: cache, logs",
            "The backup of 2027-01-06 02:00:00 UTC is incomplete:",
            *["  box/\\x1b[2J\\udcff is lost"] * 10,
            "  and 2 more",
            "Requests: Reads and writes work.",
            "Redundancy: If 1 drive fails, data can be lost.",
            "Health: healthy",
        ]
        metrics = http_get(f"{server.endpoint_url}/_/metrics").decode()
        assert (
            float(re.search(r"\nobjstore_backup_finished_seconds (.*)", metrics)[1])
            == 1_799_114_400
        )
        server.stop()
        found = json.loads(run_status(server, "--json").stdout)["backup"]
        assert found["last_complete"]["excluded_buckets"] == ["cache", "logs"]
        assert found["last_failure"]["outcome"] == "incomplete"
        record("complete", 1_799_114_400_000)  # The clock was wrong, and has been set back.
        assert json.loads(run_status(server, "--json").stdout)["backup"]["last_failure"] is None


def test_a_record_is_bounded_and_its_time_survives_invalid_details():
    many = ("x" * 2000,) * 1000
    result = BackupResult(outcome="complete", excluded_buckets=many, problems=many, finished=7)
    content = encode_record(result)
    assert len(content) < 40_000
    stored = decode_record(content).result
    assert (stored.omitted_buckets, stored.omitted_problems) == (900, 990)
    assert decode_record(content.replace(b"complete", b"unknown")) == (7, None)


@given(st.binary() | st.integers().map(lambda n: b'{"format_version":1,"finished":%d}' % n))
def test_any_record_can_be_shown(content):
    finished = decode_record(content).finished
    assert len([*BackupStatus(finished=finished).lines()]) == bool(finished)


@pytest.mark.system
def test_restic_restores_a_store_on_an_empty_machine(tmp_path):
    """Only the repository and its variables survive."""
    require("restic")
    page = (ROOT / "docs/backups.md").read_text(encoding="utf-8")
    scripts = {name: text for _, name, text in LABELLED.findall(page)}
    old, new, marker = tmp_path / "old", tmp_path / "new", b"a confidential text"

    def run(machine, script, **more):
        variables = {
            "PATH": f"{command_proxy().parent}:{os.environ['PATH']}",
            "HOME": str(machine),
            "RESTIC_REPOSITORY": f"s3:{remote.endpoint_url}/offsite",
            "RESTIC_PASSWORD": "a test",
            "AWS_ACCESS_KEY_ID": remote.access_key,
            "AWS_SECRET_ACCESS_KEY": remote.secret_key,
        }
        words = ["sh", "-ec", script.replace("/mnt/", f"{machine}/")]
        return subprocess.run(words, env=variables | more, check=False).returncode

    old.mkdir()
    new.mkdir()
    with S3Server(syncs=False) as remote:
        with S3Server(old / "data", buckets="box", arguments=DAILY, syncs=False) as server:
            s3, iam = server.client(), server.client("iam")
            s3.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
            first = s3.put_object(Bucket="box", Key="k", Body=LARGE, ServerSideEncryption="AES256")
            iam.create_user(UserName="ada")
            key = iam.create_access_key(UserName="ada")["AccessKey"]
            policy = {"Statement": {"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}}
            iam.put_user_policy(UserName="ada", PolicyName="r", PolicyDocument=json.dumps(policy))
            assert run(old, "restic init") == 0
            assert (run(old, scripts["offsite"], RESTIC_PASSWORD="x"), is_overdue(server)) == (
                1,
                True,
            )
            assert (run(old, scripts["offsite"]), is_overdue(server)) == (0, False)
            s3.copy_object(
                Bucket="box", Key="copy", CopySource="box/k", ServerSideEncryption="AES256"
            )
            s3.put_object(Bucket="box", Key="k", Body=marker)
            assert run(old, scripts["offsite"] + scripts["prune"]) == 0
        shutil.rmtree(old)
        assert run(new, scripts["recover"]) == 0
    with S3Server(new / "data", arguments=DAILY, syncs=False) as server:
        s3 = server.client(
            aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"]
        )
        assert s3.get_object(Bucket="box", Key="k")["Body"].read() == marker
        for which in ({"Key": "copy"}, {"Key": "k", "VersionId": first["VersionId"]}):
            assert s3.get_object(Bucket="box", **which)["Body"].read() == LARGE
        assert is_overdue(server)
