"""The store key in a running product: damaged copies are repaired, and a lost key is replaced only on request."""

from __future__ import annotations

import subprocess
import sys

import pytest
from botocore.exceptions import ClientError

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.integrity.store_check import check_store
from objstore.testing import S3Server
from objstore.testing.server import ServerFailed

pytestmark = pytest.mark.system


def new_user(server, name):
    """Create a user; return a function that tells whether a server accepts the user's access key."""
    iam = server.client("iam")
    iam.create_user(UserName=name)
    key = iam.create_access_key(UserName=name)["AccessKey"]
    pair = {
        "aws_access_key_id": key["AccessKeyId"],
        "aws_secret_access_key": key["SecretAccessKey"],
    }

    def is_accepted(at=server):
        try:
            return at.client("sts", **pair).get_caller_identity()["Arn"].endswith(name)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
                raise
            return False

    return is_accepted


def damage(file):
    """Change one digit, so that the file still looks like a key."""
    text = file.read_text()
    file.write_text(text[:9] + ("a" if text[9] != "a" else "b") + text[10:])


@pytest.mark.parametrize(("count", "workers"), [(2, 1), (3, 2)])
def test_one_intact_copy_repairs_the_others(tmp_path, count, workers):
    """Also when it is the last one, and a Windows editor has saved it; `check` reports the damage before."""
    directories = [tmp_path / name for name in "abc"[:count]]
    *bad, good = (directory / "store-key" for directory in directories)
    with S3Server(directories, arguments=["--workers", str(workers)], syncs=False) as server:
        is_accepted = new_user(server, "app")
        server.stop()
        intact = good.read_text()
        good.write_text(intact, encoding="utf-16", newline="\r\n")
        for file in bad:
            damage(file)
        found = check_store(directories)
        assert not found.is_whole
        assert [line.split()[0] for line in found.key_problems] == list(map(str, bad))
        server.start()
        assert all(is_accepted() for _ in range(4))
        assert {file.read_text() for file in bad} == {intact}
        assert str(bad[0]) in server.log_path.read_text()
    assert check_store(directories).is_whole


def test_a_lost_key_stops_the_start_until_the_operator_decides(tmp_path):
    """Neither the server nor an offline command makes a new key; after a reset only the old access keys are gone."""
    store = tmp_path / "store"
    with S3Server([store], buckets=["data"], syncs=False) as server:
        is_accepted = new_user(server, "app")
        server.put_object("data", "key", b"content")
        server.stop()
        (store / "store-key").unlink()
        with pytest.raises(ServerFailed, match=r"(?s)store-key is missing.*store-key\.reset"):
            server.start()
        offline = subprocess.run(
            [sys.executable, "-m", "objstore.cli.main", "user", "list", "--data", str(store)],
            env={
                "OBJSTORE_ADDRESS": f"127.0.0.1:{server.port}",
                "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
                "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
            },
            capture_output=True,
            text=True,
            check=False,
        )
        assert (offline.returncode, "store-key is missing" in offline.stderr) == (2, True)
        assert not (store / "store-key").exists()

        (store / "store-key.reset").touch()
        server.start()
        assert not (store / "store-key.reset").exists()
        assert not is_accepted()
        (listed,) = server.client("iam").list_access_keys(UserName="app")["AccessKeyMetadata"]
        assert listed["Status"] == "Inactive"
        with pytest.raises(ClientError, match="lost with the store key"):
            server.client("iam").update_access_key(
                UserName="app", AccessKeyId=listed["AccessKeyId"], Status="Active"
            )
        assert server.client().get_object(Bucket="data", Key="key")["Body"].read() == b"content"
        is_new_accepted = new_user(server, "new")
        server.restart()
        assert is_new_accepted()


def test_a_store_without_secrets_gets_a_new_key(tmp_path):
    """Nothing is lost by that, so the operator is not asked."""
    with S3Server([tmp_path / "store"], syncs=False) as server:
        server.stop()
        (tmp_path / "store" / "store-key").write_bytes(b"\xff\0")
        server.start()
        is_accepted = new_user(server, "app")
        server.restart()
        assert is_accepted()


def test_backup_and_restore_report_a_lost_key(tmp_path):
    """The running server still has the key in memory, so nothing else shows the damage until it is too late."""
    store, to = tmp_path / "store", tmp_path / "backups"
    with S3Server([store], syncs=False) as server:
        is_accepted = new_user(server, "app")
        earlier = create_backup([store], Request(to))
        damage(store / "store-key")
        made = create_backup([store], Request(to, keep=1))
    assert earlier.warnings == ()
    assert "no directory has an intact store-key" in made.warnings[0]
    assert len(list(backups_in(to))) == 2
    (warning,) = restore_backup(made.folder, [tmp_path / "restored"]).warnings
    assert "copy that file from another backup" in warning
    (tmp_path / "restored" / "store-key").write_bytes((earlier.folder / "1/store-key").read_bytes())
    with S3Server([tmp_path / "restored"], syncs=False) as restored:
        assert is_accepted(restored)
