"""A server with default settings under the limits of a shell or systemd, and on a mount that lacks system calls."""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from objstore.model.limits import MIB
from objstore.testing.server import S3Server, ServerFailed
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

BODY = os.urandom(9 * MIB)
SHARE = """
int link() { errno = ENOSYS; return -1; }
int linkat() { errno = ENOSYS; return -1; }
int statvfs64() { errno = ENOSYS; return -1; }
int fsync(int fd) {
    struct stat status;
    errno = EINVAL;
    return fstat(fd, &status) || S_ISDIR(status.st_mode) ? -1 : 0;
}
"""


def assert_serves(server):
    s3 = server.client()
    s3.create_bucket(Bucket="files")

    def round_trip(key):
        s3.put_object(Bucket="files", Key=key, Body=BODY)
        s3.copy_object(Bucket="files", Key=f"{key}-copy", CopySource=f"files/{key}")
        return s3.get_object(Bucket="files", Key=f"{key}-copy")["Body"].read() == BODY

    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(round_trip, "abcdefgh"))


def library(folder, source):
    require("cc")
    text = f"#include <errno.h>\n#include <sys/stat.h>\n{source}"
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-", "-o", folder / "mount.so"],
        input=text,
        text=True,
        check=True,
    )
    return folder / "mount.so"


def test_defaults_fit_limits_on_open_files_and_address_space(tmp_path):
    server = S3Server([tmp_path / name for name in "abcd"])
    limited = ["bash", "-c", 'ulimit -n 512 -v 786432 -t 3600 && exec "$@"', "bash"]
    command = [
        Path(sys.executable).with_name("objstore-node"),
        "serve",
        *server.directories,
        "--address",
        f"127.0.0.1:{server.port}",
    ]
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    with (
        closing(server),
        server.log_path.open("w") as log,
        subprocess.Popen([*limited, *command], env=keys, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until(lambda: "ulimit -t" in server.log_tail() or process.poll(), server.log_tail)
            assert "at most 240" in server.log_tail()
            assert_serves(server)
        finally:
            process.terminate()


def test_a_share_without_links_figures_and_directory_sync_serves(tmp_path):
    with WarmServer(
        [tmp_path / name for name in "abc"], preload=library(tmp_path, SHARE)
    ) as server:
        banner = " ".join(server.log_path.read_text().split())
        assert "has no hard links" in banner
        assert "cannot sync directories" in banner
        assert_serves(server)


@pytest.mark.parametrize(
    ("call", "cause"), [("fsync", "does not support fsync"), ("flock", "local_lock")]
)
def test_a_mount_without_durability_or_locks_is_refused(tmp_path, call, cause):
    preload = library(tmp_path, f"int {call}() {{ errno = ENOSYS; return -1; }}")
    with pytest.raises(ServerFailed, match=cause), WarmServer(tmp_path / "a", preload=preload):
        pass


def test_a_control_store_that_cannot_be_opened_is_not_called_damaged(tmp_path):
    with WarmServer(tmp_path) as server:
        server.stop()
        (wal := tmp_path / "control.sqlite-wal").unlink()
        wal.mkdir()
        with pytest.raises(ServerFailed, match="cannot be opened") as failure:
            server.start()
        assert "backup" not in str(failure.value)
