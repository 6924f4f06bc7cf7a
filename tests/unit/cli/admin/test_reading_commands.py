"""A command that reads changes no file of a store and keeps no server from starting, whoever runs it.

`backup` writes only its record.
"""

from __future__ import annotations

import fcntl
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import anyio
import click
import pytest
from click.testing import CliRunner

from objstore.cli.admin import client as admin_client
from objstore.cli.admin.client import administration
from objstore.cli.main import cli
from objstore.drive_management.startup.read_only import read_files, require_unchanged
from objstore.health.readiness_probe import ask_readiness
from objstore.model.startup import StartupError
from objstore.sqlite.opening import open_reader
from objstore.storage.layout import IDENTITY_NAME, LAST_BACKUP_NAME
from objstore.storage.posix_drive import is_served
from tests.http.conftest import open_web
from tests.kit.machines.layouts import SPREAD
from tests.kit.waiting import wait_until
from tests.needs import MOUNTING, require
from tests.unit.cli.admin.test_stopped_store import (
    READING,
    admin_commands,
    content,
    files,
    fill,
    offline,  # noqa: F401 - a fixture
)

pytestmark = pytest.mark.usefixtures("small_layout", "offline")

OWNER = 54321
NODE = (
    *(sys.executable, "-c"),
    f"from tests.kit.machines.tuning import tune; tune({SPREAD}); from objstore.cli.main import main; main()",
)
OTHER_READING = ["check {dirs}", "backup --to {to} {dirs}", "healthcheck --timeout 1s"]
"""The reading commands that are no admin commands."""
NOT_READING = {
    "serve",
    "server",
    "restore",
    "cleanup-minio",
    "review-minio",
    "cluster control-store load",
}
NO_DIRECTORIES = {
    "bench",
    "capacity",
    "cluster secret",
    "import",
    "install-minio",
    "setup check",
    "setup schema",
    "version",
}
"""Commands that are given no store's directories. Neither are those that call a node's peer port."""
ENDLESS = ("watch", "top")
"""They follow a running server until they are interrupted."""


def commands(command=cli, words=()):
    if isinstance(command, click.Group) and not command.hidden:
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), (*words, name))
    elif not command.hidden:
        yield " ".join(words), {one.name for one in command.params}


def run(line, directories, to=""):
    dirs = shlex.join(map(str, directories))
    words = shlex.split(line.format(dirs=dirs, to=to))
    if line not in OTHER_READING:
        words += [f"--data={directory}" for directory in directories]
    return CliRunner().invoke(cli, words, standalone_mode=False, catch_exceptions=False)


@pytest.fixture
def home():
    """A directory that other users can enter, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o1777)
        yield Path(name)


@pytest.fixture
def data(home, closed_address):
    anyio.run(fill, [home / "d"], closed_address)
    return [home / "d"]


@contextmanager
def as_user(uid):
    os.setresuid(uid, uid, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


@contextmanager
def server(directories, monkeypatch, uid=None):
    """Start a server without waiting for it. Yield the process and a function that returns its readiness."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [*NODE, "serve", "--workers=1", f"--address={address}", "--console-address="]
    if uid:  # The capability lets it read the program, wherever that is.
        caps = ("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search")
        command[:0] = ["setpriv", f"--reuid={uid}", *caps]
    with subprocess.Popen([*command, *directories]) as process, monkeypatch.context() as patch:
        patch.setenv("OBJSTORE_ADDRESS", address)

        def readiness():
            assert process.poll() is None
            return ask_readiness(f"http://{address}", timeout_s=60)[1]

        try:
            yield process, readiness
        finally:
            process.kill()


def test_every_command_is_classified() -> None:
    known = {*dict(admin_commands()), *NOT_READING, *NO_DIRECTORIES}
    known |= {line.split()[0] for line in OTHER_READING}
    for name, options in commands():
        assert name in known or ("peer_address" in options and "dirs" not in options), name


@pytest.mark.system
@pytest.mark.parametrize("count", [1, pytest.param(4, marks=pytest.mark.extended)])
def test_reading_in_every_state(home, closed_address, monkeypatch, count) -> None:
    require("machines")
    directories = [home / f"d{number}" for number in range(count)]
    anyio.run(fill, directories, closed_address)
    subprocess.run(["chown", "-R", str(OWNER), *directories], check=True)

    def read_all(state=files, without=()):
        for uid in (0, OWNER):  # Root is first, and imports the modules.
            before = state(directories)
            for line in READING + OTHER_READING:
                if not line.startswith(without):
                    with as_user(uid):
                        result = run(line, directories, home / f"backups-{uid}")
                    if line.startswith("backup") and state is files:
                        assert not strangers(directories)
                        record = {str(at / n) for at in directories for n in ("", LAST_BACKUP_NAME)}
                        before |= {n: one for n, one in files(directories).items() if n in record}
                    assert state(directories) == before, (line, uid)
                    yield line, result

    def require_no_answer(state=files):
        with monkeypatch.context() as patch:
            patch.setattr(admin_client.Message.__new__, "__defaults__", (0.01,))
            for line, result in read_all(state):
                assert line in OTHER_READING or result.return_value == 2, line
                assert "stopped" not in result.output, line

    def strangers(directories):
        return [name for name, found in files(directories).items() if found[1] != OWNER]

    gate = os.open(directories[0] / "shards", os.O_RDONLY)
    fcntl.flock(gate, fcntl.LOCK_EX)
    with server(directories, monkeypatch, OWNER) as (process, readiness):
        wait_until(lambda: "waiting for an admin command" in readiness(), timeout_s=120)
        require_no_answer()
        os.close(gate)
        wait_until(lambda: "is ready" in readiness(), timeout_s=120)
        # The server writes too, so only the owners can be compared.
        running = {line: one.return_value for line, one in read_all(strangers, ENDLESS)}
        assert running["bucket list"] == running["backup --to {to} {dirs}"] == 0
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        require_no_answer(strangers)
    stopped = {line: one.return_value for line, one in read_all()}
    assert stopped["bucket list"] == stopped["backup --to {to} {dirs}"] == 0


@pytest.mark.system
def test_a_server_starts_under_a_reader_which_then_fails(data, monkeypatch) -> None:
    async def read():
        async with administration(data, url=None, config=None, is_reading=True) as client:
            other = subprocess.run([*NODE, "bucket", "list", "--data", *data], capture_output=True)  # noqa: ASYNC221, PLW1510 - a pause
            assert other.returncode == 0, other.stderr
            assert await client.bucket_names() == ["box", "kept"]
            with server(data, monkeypatch) as (_, readiness):
                wait_until(lambda: "is ready" in readiness(), timeout_s=120)
            await client.bucket_names()

    with pytest.raises(StartupError, match="while this command was reading"):
        anyio.run(read)


def test_a_server_that_stops_responding_is_reported(data, monkeypatch) -> None:
    async def hang(*_):
        raise TimeoutError

    monkeypatch.setattr(admin_client.AdminClient, "bucket_names", hang)
    result = run("bucket list", data)
    assert (result.return_value, "stopped responding" in result.stderr) == (2, True)


def test_a_server_waits_for_a_command_that_writes(data) -> None:

    async def main():
        is_open = anyio.Event()

        async def serve():
            async with open_web(*data, buckets=()) as web:
                is_open.set()
                assert (await web.ask("HEAD", "/new")).status == 200

        async with (
            anyio.create_task_group() as group,
            administration(data, url=None, config=None) as client,
        ):
            group.start_soon(serve)
            await anyio.sleep(0.3)
            await client.bucket("PUT", "new")
            assert not is_open.is_set()

    anyio.run(main)


def test_a_probe_of_the_lock_is_not_taken_for_a_server(data) -> None:
    async def serve():
        async with open_web(*data, buckets=()):
            assert is_served(data[0])

    with (data[0] / IDENTITY_NAME).open() as probe:
        fcntl.flock(probe, fcntl.LOCK_SH)
        assert not is_served(data[0])
        release = threading.Timer(0.5, fcntl.flock, (probe, fcntl.LOCK_UN))
        release.start()
        anyio.run(serve)
        release.join()


def test_a_reader_of_files_begins_again_if_a_server_starts(data) -> None:
    opened = []

    def work():
        with closing(open_reader(data[0] / "control.sqlite", cache_kib=64)) as connection:
            opened.append(Path(connection.filename).parent == data[0])
        (data[0] / "objstore-store.json").write_text("another start")
        require_unchanged()

    read_files(data, work)
    assert opened == [False, True]


def test_a_reader_repairs_nothing(home, closed_address) -> None:
    """Each of these faults makes a starting server write."""
    directories = [home / f"d{number}" for number in range(3)]
    anyio.run(fill, directories, closed_address)
    shutil.rmtree(directories[0] / "trash")
    (directories[0] / "tmp" / "left").touch()
    (directories[0] / "objstore-founding").touch()
    (directories[1] / "store-key").unlink()
    (directories[1] / "objstore-node.json").unlink()
    (directories[1] / "catalog.sqlite").write_bytes(b"")
    (directories[2] / "control.sqlite").write_bytes(b"damaged" * 1000)
    for path in home.glob("d*/*-shm"):
        path.unlink()
    before = files(directories)
    assert "kept" in run("bucket list", directories).stdout
    assert run("check {dirs}", directories).return_value == 1
    assert files(directories) == before


def test_a_mistyped_directory_is_not_created(home) -> None:
    for line in READING + OTHER_READING:
        assert run(line, [home / "typo"], home / "backups").return_value != 0, line
        assert not list(home.iterdir()), line


@pytest.mark.system
def test_a_read_only_mount_can_be_read(data) -> None:
    require("tmpfs")
    script = 'mount --bind -o ro "$0" "$0" && "$@" check "$0" && "$@" search box --data "$0"'
    command = [*MOUNTING, "sh", "-c", script, *data, *NODE]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, "due" in result.stdout) == (0, True), result


@pytest.mark.system
@pytest.mark.parametrize("pattern", [".", "catalog.sqlite", "control.sqlite-wal", "shards/*/*"])
def test_a_missing_permission_is_not_damage(data, pattern) -> None:
    require("machines")
    lines = ["check {dirs}"] + ["bucket list"] * ("*" not in pattern)
    assert {run(line, data).return_value for line in lines} == {0}
    before = content(data)
    subprocess.run(["chown", "-R", str(OWNER), *data], check=True)
    for path in data if pattern == "." else data[0].glob(pattern):
        os.chown(path, 0, 0)
        path.chmod(0o700)
    for line in lines:
        with as_user(OWNER):
            result = run(line, data)
        assert (result.return_value, "run the command as root" in result.stderr) == (2, True)
    assert content(data) == before
