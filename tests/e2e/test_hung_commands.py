"""Commands beside a mount that responds to nothing. Each works without it, or ends with an error that names it."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import click
import pytest

from objstore.cli.main import cli
from objstore.cli.options import VOLUME, RespondingPath
from objstore.drive_management.last_backup import read_last_backups, write_last_backup
from objstore.model.reports.backup_result import BackupResult
from objstore.storage.layout import IDENTITY_NAME
from tests.e2e.test_hung_mounts import IMPATIENT, Server, make_volumes, write
from tests.kit.machines.fork_server import fork_program, run_program
from tests.kit.machines.mixed_cluster import CURRENT, node_environment
from tests.kit.machines.paused_mount import pausable_mount
from tests.kit.machines.tuning import with_timeouts
from tests.kit.waiting import wait_until
from tests.tiers import extended

QUICK_COMMANDS = IMPATIENT | with_timeouts(hung_s=4.0)
WORKS, INCOMPLETE, FAILS = 0, 1, 2
LINES = [
    (INCOMPLETE, "check {volumes}"),
    (FAILS, "check {hung}"),
    (INCOMPLETE, "backup {volumes} --to {new}"),
    (FAILS, "backup {others} --to {hung}/backups"),
    (FAILS, "backup {others} --to {new} --trial-restore {hung}"),
    (FAILS, "restore {hung}/backup --to {new}"),
    (FAILS, "restore {new} --to {new}/a --to {hung}/b"),
    (FAILS, "review-minio {volumes}"),
    (FAILS, "cleanup-minio {volumes} --yes"),
    (FAILS, "import {volumes} --to {url}"),
    (FAILS, "import {hung} --to {url}/files"),
    (FAILS, "bench --data {hung}"),
    (FAILS, "install-minio {hung}"),
    (FAILS, "cluster control-store load {new} {hung}"),
    (FAILS, "cluster restore {new} {hung}"),
    (FAILS, "cluster status --peer-address {address} --cluster-secret-file {hung}/secret"),
    (FAILS, "bucket list --data {hung}"),
    (FAILS, "bucket list --config {hung}/objstore.toml"),
    (WORKS, "bucket list {data}"),
    (WORKS, "master-key list {data}"),
    (WORKS, "scrub status {data}"),
]
"""The exit code and the command line, for a running server and for a stopped one. These commands can run at the same time."""
SERVERS = ("serve", "server")
"""`test_hung_mounts.py` covers them."""


def commands(group=cli, prefix=""):
    """Yield the name and the definition of every command."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if not isinstance(command, click.Group):
            yield prefix + name, command
        elif name != "minio":  # It runs the same commands.
            yield from commands(command, f"{prefix}{name} ")


def test_every_path_parameter_has_a_guarded_type():
    """Use `DIRECTORY`, `PATH` or `VOLUME` of `objstore.cli.options`. click's own type blocks on a hung mount."""
    unguarded = [
        (name, parameter.name)
        for name, command in commands()
        for parameter in command.params
        if isinstance(parameter.type, click.Path)
        and not (parameter.type is VOLUME or isinstance(parameter.type, RespondingPath))
    ]
    assert unguarded == []


def test_every_command_that_takes_directories_is_tried_on_a_hung_mount():
    """Add a row to `LINES` for a new command. The admin commands share the code behind --data, so a few stand for all."""
    untried = []
    for name, command in commands():
        is_admin = any(parameter.name == "profile" for parameter in command.params)
        takes_directories = any(
            parameter.type is VOLUME or (parameter.metavar or "").strip("[.]") in {"DIR", "FOLDER"}
            for parameter in command.params
            if not (is_admin and parameter.name == "data")
        )
        is_tried = name in SERVERS or any(line.startswith(f"{name} ") for _, line in LINES)
        if takes_directories and not is_tried:
            untried.append(name)
    assert untried == []


def run_line(server, mount, line, new):
    hung = next(volume for volume in server.volumes if volume.is_relative_to(mount.point))
    address = server.url(0).removeprefix("http://")
    words = line.format(
        hung=hung,
        volumes=" ".join(map(str, server.volumes)),
        others=" ".join(str(volume) for volume in server.volumes if volume != hung),
        data=" ".join(f"--data {volume}" for volume in server.volumes),
        url=server.url(0),
        address=address,
        new=new,
    ).split()
    variables = node_environment(CURRENT) | {"OBJSTORE_ADDRESS": address}
    return run_program(words, variables, tuned=QUICK_COMMANDS)


def run_all(server, mount, lines, folder):
    """Return a description of each command that does not behave as its row says."""
    folder.mkdir(exist_ok=True)

    def try_line(number, code, line):
        done = run_line(server, mount, line, folder / str(number))
        said = done.stdout + done.stderr
        names_mount = str(mount.point) in said and "drive hangs" in said
        is_right = done.returncode == code and (code == WORKS or names_mount)
        return "" if is_right and "Traceback" not in said else f"{line}: {done.returncode}\n{said}"

    with ThreadPoolExecutor(len(lines)) as pool:
        return "\n".join(
            filter(None, pool.map(try_line, range(len(lines)), *zip(*lines, strict=True)))
        )


@pytest.mark.system
@pytest.mark.parametrize(
    ("imports", "hung", "is_parent"), [(True, 0, False), (False, 3, True), extended(True, 3, True)]
)
def test_commands_work_without_a_hung_mount_or_name_it(tmp_path, imports, hung, is_parent):
    volumes, point = make_volumes(tmp_path, imports=imports, hung=hung, is_parent=is_parent)
    with pausable_mount(point) as mount, Server(tmp_path, volumes, imports=imports) as server:
        server.start_all()
        write(server, "before")
        with mount.paused():
            on_store = [row for row in LINES if "{volumes}" in row[1] or "{data}" in row[1]]
            assert run_all(server, mount, on_store, tmp_path / "running") == ""
        server.stop(0)
        with mount.paused():
            assert run_all(server, mount, LINES, tmp_path / "stopped") == ""
            assert run_all(server, mount, [(WORKS, "bucket add more {data}")], tmp_path) == ""
        server.start_all()
        assert server.client(0).head_bucket(Bucket="more")
        with mount.paused():
            assert run_all(server, mount, [(WORKS, "root-key rotate {data} --yes")], tmp_path) == ""
    assert len([*tmp_path.glob("*/*/2*Z")]) == 2, "both backups exist"


@pytest.mark.system
def test_a_command_ends_if_a_mount_hangs_after_its_start(tmp_path):
    """The command of --then keeps the backup busy."""
    volumes, _ = make_volumes(tmp_path, imports=False)
    with pausable_mount(tmp_path / "backups") as mount, Server(tmp_path, volumes) as server:
        server.start_all()
        log, begun = tmp_path / "backup.log", tmp_path / "begun"
        script = f"touch {begun}; while test -e {mount.point}; do sleep 0.1; done"
        words = ["backup", *volumes, "--to", mount.point, "--then", script]
        process = fork_program(words, {}, log, tuned=QUICK_COMMANDS)
        wait_until(begun.exists, log.read_text)
        with mount.paused():
            assert process.wait(60) == FAILS
        assert f"did not finish:\n  - {mount.point} does not respond" in log.read_text()


@pytest.mark.system
def test_a_drive_that_hangs_after_a_backup_does_not_keep_its_record_from_the_others(
    tmp_path, set_timeouts
):
    set_timeouts(survey_s=0.5)
    hung, healthy = directories = [tmp_path / "a", tmp_path / "b"]
    for directory in directories:
        directory.mkdir()
        (directory / IDENTITY_NAME).touch()
    with pausable_mount(hung) as mount, mount.paused():
        write_last_backup(directories, BackupResult(outcome="complete", finished=7))
    assert read_last_backups(healthy).complete.finished == 7
