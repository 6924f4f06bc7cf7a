"""`server` with OBJSTORE_IMPORT_MINIO=true on the volumes of a real MinIO."""

from __future__ import annotations

import http.client
import os
import random
import signal
import ssl
import subprocess
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from objstore.config.volumes import STORE_NAME
from tests.kit.clients.importing import PROGRAM, bucket_state
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import program, require
from tests.tiers import extended

pytestmark = pytest.mark.system
WORD = {"name": "=?utf-8?b?w6k=?="}


def new_minio(directory, drives):
    require("minio")
    require("mc")
    return MinioServer(Path(program("minio")).parent, directory, drives=drives)


def fill(minio):
    s3 = minio.client()
    for bucket in ("tmp", "shards", "empty"):
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "shards")
    for size in (0, 900, 2_000_000):
        s3.put_object(Bucket="shards", Key="a/k", Body=os.urandom(size), Metadata=WORD)
        s3.put_object(Bucket="tmp", Key=f"k{size}", Body=bytes(size), ServerSideEncryption="AES256")
    minio.mc("admin", "user", "add", "minio", "reader", "the-reader-secret")
    minio.mc("admin", "policy", "attach", "minio", "readonly", "--user", "reader")


def state(minio):
    s3 = minio.client()
    return {one["Name"]: bucket_state(s3, one["Name"]) for one in s3.list_buckets()["Buckets"]}


def old_files(minio):
    paths = (path for drive in minio.drives for path in drive.rglob("*"))
    return {path: path.stat().st_ctime_ns for path in paths if STORE_NAME not in path.parts}


def status(minio, path):
    scheme, host = minio.endpoint_url.split("://")
    connection = http.client.HTTPConnection(host, timeout=30)
    if scheme == "https":
        context = ssl.create_default_context(cafile=minio.environment["SSL_CERT_FILE"])
        connection = http.client.HTTPSConnection(host, timeout=30, context=context)
    with suppress(OSError), closing(connection):
        connection.request("GET", path)
        return connection.getresponse().status
    return None


def environment(minio):
    address = minio.endpoint_url.split("://")[1]
    return minio.environment | {"OBJSTORE_IMPORT_MINIO": "true", "MINIO_ADDRESS": address}


@contextmanager
def taken_over(minio, until="Online"):
    """Run objstore with MinIO's address, variables and volumes. Yield its process and log once that has the text."""
    log = Path(minio.environment["HOME"], "log")
    command, env = [PROGRAM, "server", *minio.drives], environment(minio)
    with log.open("w") as out, subprocess.Popen(command, env=env, stdout=out, stderr=out) as server:
        try:
            wait_until(lambda: server.poll() or until in log.read_text(), log.read_text)
            assert server.poll() is None, log.read_text()
            yield server, log
        finally:
            server.terminate()


def run(minio, *words):
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    return subprocess.run(
        [command_proxy(), *words], env=environment(minio), check=False, **output
    ).stdout


def has_exited(pid):
    with suppress(OSError):
        return not Path(f"/proc/{pid}/cmdline").read_bytes()
    return True


@pytest.mark.parametrize("drives", [4, extended(1), extended(16)])
def test_take_over_go_back_and_clean_up(drives, tmp_path):
    with new_minio(tmp_path, drives) as minio:
        fill(minio)
        wanted = state(minio)
        assert run(minio, "review-minio", *minio.drives) == "No findings.\n"
        assert "running MinIO" in run(minio, "server", *minio.drives, "--address=127.0.0.1:0")
    foreign = minio.drives[0] / "tmp/notes.txt"
    foreign.touch()
    files = old_files(minio)
    minio.environment["MINIO_DEFAULT_BUCKETS"] = "tmp:public"
    data = [f"--data={drive}" for drive in minio.drives]
    with taken_over(minio, until="minio_import_started") as (server, log):
        wait_until(lambda: server.poll() or status(minio, "/_/health/ready") == 200, log.read_text)
        assert server.poll() is None, log.read_text()
        assert state(minio) == wanted
        assert status(minio, "/tmp/k0") == 403
        assert "reader" in run(minio, "user", "list", *data)
        minio.client().delete_bucket(Bucket="empty")
        minio.client().delete_object(Bucket="tmp", Key="k0")
        assert minio.client().head_object(Bucket="shards", Key="/a/k")["Metadata"] == WORD
        changed = state(minio)
    assert old_files(minio) == files

    with minio:
        assert state(minio) == wanted
        assert "running MinIO" in run(minio, "cleanup-minio", *minio.drives)
    with taken_over(minio) as (_, log):
        assert "Removed" in run(minio, "cleanup-minio", *reversed(minio.drives))
        assert state(minio) == changed
        assert "has written" not in log.read_text()
    assert old_files(minio).keys() == {foreign, foreign.parent}
    assert "reader" in run(minio, "user", "list", *data)


def test_stored_settings_quota_and_a_second_import_after_going_back(tmp_path):
    with new_minio(tmp_path, 1) as minio:
        fill(minio)
        hook = f"endpoint={minio.endpoint_url}/minio/health/live"
        minio.mc("admin", "config", "set", "minio", "notify_webhook:my-hook", hook)
        minio.mc("admin", "config", "set", "minio", "api", "object_max_versions=50")
        minio.mc("quota", "set", "minio/shards", "--size", "1MB")
    minio.environment["OBJSTORE_WORKERS"] = "2"
    assert "set MINIO_API_OBJECT_MAX_VERSIONS=off" in run(minio, "server", *minio.drives)
    minio.environment["MINIO_API_OBJECT_MAX_VERSIONS"] = "off"
    with taken_over(minio):
        assert "object_max_versions" in run(minio, "status", "--data", *minio.drives)
    del minio.environment["MINIO_API_OBJECT_MAX_VERSIONS"]
    (minio.drives[0] / STORE_NAME).rename(minio.drives[0] / ".objstore.old")
    with minio:
        minio.mc("admin", "config", "reset", "minio", "api")
        minio.mc("event", "add", "minio/tmp", "arn:minio:sqs::my-hook:webhook", "--event", "put")
        wanted = state(minio)
    with taken_over(minio, until="NOT SERVED"):
        s3 = minio.client()
        assert state(minio) == wanted
        assert s3.get_bucket_notification_configuration(Bucket="tmp")["QueueConfigurations"]
        with pytest.raises(s3.exceptions.ClientError, match="(?i)quota"):
            s3.put_object(Bucket="shards", Key="more", Body=b"more")


@pytest.mark.parametrize("number", [signal.SIGKILL, extended(signal.SIGTERM)])
def test_an_import_answers_only_the_liveness_probe_and_resumes(number, tmp_path, tls_files):
    minio = new_minio(tmp_path, 1)
    minio.use_tls(tls_files)
    with minio:
        fill(minio)
    with taken_over(minio, until="minio_import_started") as (server, _):
        children = Path(f"/proc/{server.pid}/task/{server.pid}/children")
        wait_until(
            lambda: [*minio.drives[0].glob("*/minio-import/journal.db")],
            "the importer",
            every_s=0.002,
        )
        importer = int(children.read_text())
        os.kill(importer, signal.SIGSTOP)
        try:
            assert status(minio, "/minio/health/live") == 200
            assert status(minio, "/minio/health/ready") == 503
            server.send_signal(number)
            server.wait(30)
        finally:
            with suppress(ProcessLookupError):
                os.kill(importer, signal.SIGCONT)
        wait_until(lambda: has_exited(importer), "the importer's exit")
    with minio:
        minio.client().delete_object(Bucket="tmp", Key="k0")
        wanted = state(minio)
    with taken_over(minio):
        assert state(minio) == wanted


@pytest.mark.extended
@pytest.mark.parametrize("drives", [1, 4])
def test_random_kills_while_minio_writes_in_between(drives, tmp_path):
    rng = random.Random(os.environ.get("OBJSTORE_SEED", "1"))
    with new_minio(tmp_path, drives) as minio:
        fill(minio)
    # This failure keeps the import from finishing.
    obstacle = [drive / "tmp/bad/xl.meta" for drive in minio.drives]
    for _ in range(6):
        with minio:
            s3 = minio.client()
            for bucket in ("tmp", "shards") * 15:
                body = rng.randbytes(rng.choice((10, 600_000)))
                s3.put_object(Bucket=bucket, Key=f"r{rng.randrange(30)}", Body=body)
                s3.delete_object(Bucket=bucket, Key=f"r{rng.randrange(60)}")
            wanted = state(minio)
        for path in obstacle:
            path.parent.mkdir(exist_ok=True)
            path.write_text("damaged")
        with taken_over(minio, until="minio_import_started") as (server, _):
            with suppress(subprocess.TimeoutExpired):
                server.wait(rng.uniform(0, 3))
            server.kill()
        for path in obstacle:
            path.unlink()
    with taken_over(minio):
        assert state(minio) == wanted


@pytest.mark.extended
@pytest.mark.parametrize(
    "change",
    ["rm minio/tmp/k0", "tag set minio/tmp a=b", "mb minio/new", "admin user disable minio reader"],
)
def test_later_writes_of_minio_are_reported_and_kept(change, tmp_path):
    with new_minio(tmp_path, 1) as minio:
        fill(minio)
    with taken_over(minio):
        wanted = state(minio)
    with minio:
        minio.mc(*change.split())
    with taken_over(minio, until="MinIO has written"):
        assert state(minio) == wanted
    assert "Nothing was removed" in run(minio, "cleanup-minio", *minio.drives)


@pytest.mark.extended
def test_replaced_drives_are_rebuilt_and_not_imported_again(tmp_path):
    minio = new_minio(tmp_path, 4)
    require("drives")
    with LoopDrives(tmp_path / "drives", count=4) as drives:
        minio.pools = {f"{tmp_path}/drives/d{{0...3}}": drives.directories}
        with minio:
            fill(minio)
        with taken_over(minio):
            minio.client().delete_object(Bucket="tmp", Key="k0")
            wanted = state(minio)
        drives.unmount(0)
        with taken_over(minio, until="3 Online, 1 Offline"):
            assert not [*minio.drives[0].iterdir()]
            drives.mount_new(0)
            wait_until(lambda: [*minio.drives[0].glob(f"{STORE_NAME}/shards/*/*")], "the rebuild")
        drives.unmount(0)
        drives.mount_new(0)
        with taken_over(minio, until="4 Online") as (_, log):
            assert state(minio) == wanted
            assert "has written" not in log.read_text()
