"""The start, service and shutdown of servers beside a mount that responds to nothing."""

from __future__ import annotations

import os
import re
import signal
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from objstore.health.readiness_probe import ask_readiness
from objstore.storage.posix_drive import is_served
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import (
    CURRENT,
    ROOT_KEYS,
    MixedCluster,
    http_get,
    node_environment,
)
from tests.kit.machines.paused_mount import pausable_mount
from tests.kit.machines.tuning import with_timeouts
from tests.kit.minio_files import ConstructedSet
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended

pytestmark = pytest.mark.system
IMPATIENT = SMALL | with_timeouts(survey_s=2.0, hung_s=8.0)
IMPORTED_BODY = b"from MinIO" * 500


class Server(MixedCluster):
    """A standalone server on `volumes`. With `imports`, they are MinIO's drives and the command is `server`."""

    def __init__(self, folder, volumes, *, imports=False, workers=1):
        super().__init__(folder, nodes=1, tuned=IMPATIENT)
        self.volumes = volumes
        self._command_name = "server" if imports else "serve"
        self._variables = node_environment(CURRENT) | {"OBJSTORE_WORKERS": str(workers)}
        if imports:
            self._variables |= {"OBJSTORE_IMPORT_MINIO": "true", "MINIO_ROOT_USER": ROOT_KEYS[0]}
            self._variables["MINIO_ROOT_PASSWORD"] = ROOT_KEYS[1]

    def start(self, node=0, *_):
        words = [self._command_name, *self.volumes, "--address", self._address(0, 0)]
        words += ["--console-address", self._address(0, 1)]
        self.processes[0] = fork_program(words, self._variables, self.log_path(0), tuned=IMPATIENT)


def make_volumes(folder: Path, *, imports: bool, hung: int = 0, is_parent: bool = False):
    """Return four volumes, and the directory to mount: the volume at position `hung`, or its parent."""
    drives = ConstructedSet(folder / "minio", 2, 2)
    drives.put("files/imported", IMPORTED_BODY)
    points = [folder / "mnt" / name for name in "abcd"]
    volumes = [point / "data" if is_parent else point for point in points]
    for drive, volume in zip(drives.drives, volumes, strict=True):
        volume.parent.mkdir(parents=True, exist_ok=True)
        if imports:
            drive.rename(volume)
        else:
            volume.mkdir()
    return volumes, points[hung]


def write(cluster, prefix):
    client = cluster.client(0)
    with suppress(client.exceptions.BucketAlreadyOwnedByYou):
        client.create_bucket(Bucket="files")
    bodies = {f"{prefix}-{size}": os.urandom(size) for size in (100, 300_000)}
    for key, body in bodies.items():
        client.put_object(Bucket="files", Key=key, Body=body)
    return bodies


def check_all(cluster, bodies):
    client = cluster.client(0)
    for key, body in bodies.items():
        assert client.get_object(Bucket="files", Key=key)["Body"].read() == body


def wait_for_offline_drives(cluster, count):
    def offline():
        return sum(not drive["is_up"] for drive in cluster.admin(0, "cluster")["drives"])

    wait_until(lambda: offline() == count, cluster.log_tails, every_s=0.3)


def has_begun_to_exit(pid):
    """The kernel cannot finish the exit of a process that has changed a mapped file on the paused mount.

    If the mount blocks the main thread, that thread keeps its command line, and the exit shows only as a pending SIGKILL.
    """
    with suppress(OSError):
        pending = re.search(r"SigPnd:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())[1]
        is_killed = int(pending, 16) >> (signal.SIGKILL - 1) & 1
        return is_killed or not Path(f"/proc/{pid}/cmdline").read_bytes()
    return True


def accepts_etcd_writes(report):
    """If the hung drive had etcd's leader, etcd accepts no writes until it has elected another one."""
    texts = (problem["text"] for problem in report["problems"] if problem["name"] == "writes")
    return not any(text.endswith(" for etcd (bucket and user records)") for text in texts)


def live_through_hangs(cluster, mount, directories):
    """Take node 0 through a hang in service, at a shutdown and at a start. `directories` are its data directories."""
    others = [one for one in directories if not one.is_relative_to(mount.point)]
    bodies = write(cluster, "before")
    with mount.paused():
        bodies |= write(cluster, "in-service")
        wait_for_offline_drives(cluster, 1)
        check_all(cluster, bodies)
        report = wait_until(lambda: cluster.admin(0, "health"), accept=accepts_etcd_writes)
        assert report["health"] in {"degraded", "healing"}, report["problems"]
        stopped = cluster.processes[0]
        stopped.send_signal(signal.SIGTERM)
        wait_until(lambda: has_begun_to_exit(stopped.pid), cluster.log_tails)
        assert not any(map(is_served, others))

        cluster.start(0)
        cluster.wait_ready(0)
        bodies |= write(cluster, "after-start")
        check_all(cluster, bodies)
        assert "continuing without it" in cluster.log(0)
        cluster.restart(0)  # This process has no file open on the mount, so it must exit.
    assert stopped.wait(60) == 0, cluster.log(0)
    wait_for_offline_drives(cluster, 0)
    check_all(cluster, bodies)
    assert "Traceback" not in cluster.log(0)


@pytest.mark.parametrize(
    ("imports", "hung", "is_parent", "workers"),
    [
        (False, 3, True, 2),
        (True, 0, False, 1),
        extended(False, 0, True, 1),
        extended(True, 3, True, 2),
    ],
)
def test_a_server_works_around_a_hung_mount(tmp_path, imports, hung, is_parent, workers):
    volumes, point = make_volumes(tmp_path, imports=imports, hung=hung, is_parent=is_parent)
    directories = [volume / ".objstore.sys" if imports else volume for volume in volumes]
    with (
        pausable_mount(point) as mount,
        Server(tmp_path, volumes, imports=imports, workers=workers) as server,
    ):
        server.start_all()
        live_through_hangs(server, mount, directories)
        if imports:
            check_all(server, {"imported": IMPORTED_BODY})
            assert "minio_wrote_after_import" not in server.log(0)


@pytest.mark.parametrize("hung", [0, extended(2)])
def test_a_cluster_node_works_around_a_hung_mount(tmp_path, hung):
    """The first drive has the node's etcd member."""
    require("etcd")
    with ExitStack() as stack, MixedCluster(tmp_path, drives=3, tuned=IMPATIENT) as cluster:
        mounts = [stack.enter_context(pausable_mount(one)) for one in cluster.directories(0)]
        cluster.start_all()
        live_through_hangs(cluster, mounts[hung], cluster.directories(0))


def test_a_cluster_of_one_node_starts_again_while_the_drive_of_etcd_hangs(tmp_path):
    """The blocked etcd process must not keep its ports, because the node has no other member."""
    require("etcd")
    with (
        ExitStack() as stack,
        MixedCluster(tmp_path, nodes=2, drives=4, tuned=IMPATIENT) as cluster,
    ):
        mount, *_ = (stack.enter_context(pausable_mount(one)) for one in cluster.directories(0))
        alone = ("--join", cluster.peer_address(0))
        cluster.start(0, options=alone)
        cluster.wait_ready(0)
        bodies = write(cluster, "before")
        with mount.paused():
            stopped = cluster.processes[0]
            stopped.send_signal(signal.SIGTERM)
            wait_until(lambda: has_begun_to_exit(stopped.pid), cluster.log_tails)
            cluster.start(0, options=alone)
            cluster.wait_ready(0)
            check_all(cluster, bodies)
        assert stopped.wait(60) == 0, cluster.log(0)


def test_a_hung_mount_that_is_not_listed_does_not_stop_a_start(tmp_path):
    """The first start, and one that misses a drive, look for other drives of the store beside the listed ones."""
    volumes, point = make_volumes(tmp_path, imports=False)
    (tmp_path / "mnt/link").symlink_to(point / "folder")
    with pausable_mount(point) as mount, Server(tmp_path, volumes[1:]) as server, mount.paused():
        server.start_all()
        check_all(server, write(server, "new"))


def test_a_server_names_the_hung_mount_that_it_needs_and_waits(tmp_path):
    with pausable_mount(tmp_path / "mnt") as mount, Server(tmp_path, [mount.point]) as server:
        server.start_all()
        bodies = write(server, "before")
        server.stop(0)
        with mount.paused():
            server.start()
            wait_until(lambda: f"Waiting for {mount.point}" in server.log(0), server.log_tails)
        server.wait_ready(0)
        check_all(server, bodies)


def test_a_server_shuts_down_although_all_its_drives_hang(tmp_path):
    with (
        pausable_mount(tmp_path / "mnt") as mount,
        Server(tmp_path, [mount.point / name for name in "abc"]) as server,
    ):
        server.start_all()
        bodies = write(server, "before")
        with mount.paused():
            server.processes[0].send_signal(signal.SIGTERM)
            wait_until(lambda: has_begun_to_exit(server.processes[0].pid), server.log_tails)
        assert server.processes.pop(0).wait(60) == 0
        server.start_all()
        check_all(server, bodies)


def test_a_server_is_not_ready_while_most_of_its_drives_hang(tmp_path):
    def is_ready():
        with suppress(urllib.error.HTTPError):
            return bool(http_get(f"{server.url(0)}/_/health/ready"))
        return False

    with pausable_mount(tmp_path / "mnt") as mount:
        volumes = [tmp_path / "other/data", *(mount.point / name for name in "abc")]
        with Server(tmp_path, volumes) as server:
            server.start_all()
            bodies = write(server, "before")
            with mount.paused():
                wait_until(lambda: not is_ready(), server.log_tails)
            wait_until(is_ready, server.log_tails)
            check_all(server, bodies)


@pytest.mark.parametrize("is_offline", [False, extended(True)])
def test_a_killed_worker_is_replaced_while_a_drive_hangs(tmp_path, is_offline):
    """The old process cannot complete its exit, and the new one cannot open the drive."""

    def workers():
        return [int(pid) for pid in re.findall(r"worker_serves.*pid=(\d+)", server.log(0))]

    volumes, point = make_volumes(tmp_path, imports=False, is_parent=True)
    with pausable_mount(point) as mount, Server(tmp_path, volumes, workers=2) as server:
        server.start_all()
        bodies = write(server, "before")
        with mount.paused():
            if is_offline:
                wait_for_offline_drives(server, 1)
            count = wait_until(lambda: len(workers()))
            os.kill(workers()[-1], signal.SIGKILL)
            wait_until(lambda: len(workers()) > count, server.log_tails)
            for number in range(4):  # New connections reach each process.
                bodies |= write(server, f"hung-{number}")
                check_all(server, bodies)
        wait_for_offline_drives(server, 0)
        for number in range(4):
            bodies |= write(server, f"after-{number}")
            check_all(server, bodies)
        assert len(workers()) == count + 1, server.log(0)
        server.stop(0)
        assert "Traceback" not in server.log(0)


@pytest.mark.parametrize("workers", [1, extended(2)])
def test_a_server_that_its_only_drive_blocks_rejects_requests_and_shuts_down(tmp_path, workers):
    def upload():
        """An upload uses the catalog's drive on the event loop."""
        client = server.client(0)
        return uploads.submit(client.put_object, Bucket="files", Key="held", Body=b"held")

    with (
        ThreadPoolExecutor() as uploads,
        pausable_mount(tmp_path / "mnt") as mount,
        Server(tmp_path, [mount.point], workers=workers) as server,
    ):
        server.start_all()
        bodies = write(server, "before")
        with mount.paused():
            held = upload()
            wait_until(lambda: "server_blocked" in server.log(0), server.log_tails)
            assert "not ready: 503" in ask_readiness(server.url(0), timeout_s=60)[1]
            with pytest.raises(ClientError, match="ServiceUnavailable"):
                check_all(server, bodies)
        held.result()
        server.wait_ready(0)
        check_all(server, bodies | {"held": b"held"})

        bodies |= write(server, "between")
        with mount.paused():
            upload()
            wait_until(lambda: "timed out" in ask_readiness(server.url(0), timeout_s=2)[1])
            server.processes[0].send_signal(signal.SIGTERM)
            wait_until(lambda: has_begun_to_exit(server.processes[0].pid), server.log_tails)
        assert server.processes.pop(0).wait(60) == 1
        server.start_all()
        check_all(server, bodies)
        assert "Traceback" not in server.log(0)


def test_an_import_does_not_begin_without_a_hung_volume(tmp_path):
    volumes, point = make_volumes(tmp_path, imports=True)
    with pausable_mount(point) as mount, Server(tmp_path, volumes, imports=True) as server:
        with mount.paused():
            server.start()
            assert server.processes[0].wait(60) == 2
        assert f"{point}/.objstore.sys hangs" in server.log(0)
        assert not [*tmp_path.glob("mnt/*/.objstore.sys")]


def test_a_server_is_not_ready_while_its_start_holds_requests(tmp_path):
    """The last step of an imported store's start reads this file. As a FIFO, it blocks that step until the test writes."""
    volumes, _ = make_volumes(tmp_path, imports=True)
    with Server(tmp_path, volumes, imports=True) as server:
        server.start_all()
        server.stop(0)
        os.mkfifo(note := volumes[0] / ".objstore.sys/objstore-minio-acknowledged.json")
        server.start()

        def open_for_writing():
            with suppress(OSError):  # The server has not opened it yet.
                return os.open(note, os.O_WRONLY | os.O_NONBLOCK)

        writer = wait_until(open_for_writing, server.log_tails)
        try:
            with pytest.raises(urllib.error.HTTPError, match="503"):
                http_get(f"{server.url(0)}/_/health/ready")
        finally:
            note.unlink()
            os.close(writer)
        server.wait_ready(0)
        check_all(server, {"imported": IMPORTED_BODY})
