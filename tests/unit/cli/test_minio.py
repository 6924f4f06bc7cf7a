"""The `minio` launcher, and the forms of MinIO's command line."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from objstore import __version__
from objstore.cli.main import cli
from objstore.cli.server import server
from objstore.testing.raw_client import RawCall, RawClient

PROGRAM = Path(sys.executable).with_name("objstore-node")


@pytest.fixture
def install(monkeypatch):
    def run(directory, *path):
        monkeypatch.setattr(sys, "argv", [str(PROGRAM)])
        environ = {"PATH": os.pathsep.join(map(str, path))}
        return CliRunner().invoke(cli, ["install-minio", str(directory)], env=environ)

    return run


@pytest.mark.parametrize(
    ("line", "wanted"),
    [
        ("--compat server -q d", {"quiet": True, "volumes": ("d",)}),
        ("-S server server server", {"certs_dir": Path("server"), "volumes": ("server",)}),
        ("--address=:1 --json server d --address :2", {"address": ":2", "json": True}),
        ("-address :1 server d -console-address=:2", {"address": ":1", "console_address": ":2"}),
        ("--quiet=true -C=c server --json=false d", {"quiet": True, "json": False}),
        ("server q S -- -address", {"quiet": False, "volumes": ("q", "S", "-address")}),
    ],
)
def test_options_stand_on_either_side_of_the_command(line, wanted, monkeypatch):
    given = {}
    monkeypatch.setattr(server, "callback", given.update)
    assert CliRunner().invoke(cli, line.split()).exit_code == 0
    assert given.items() >= wanted.items()


@pytest.mark.parametrize("line", ["-S server d", "--ftp server d", "-q check server", "server -S"])
def test_a_wrong_command_line_starts_nothing(line):
    assert CliRunner().invoke(cli, ["minio", *line.split()]).exit_code == 2


@pytest.mark.parametrize("option", ["--version", "-v", "--help"])
def test_the_version_has_a_release_date_and_names_objstore(option):
    result = CliRunner().invoke(cli, ["minio", option])
    assert result.exit_code == 0
    assert re.search(rf"minio version RELEASE\.20\d\d-\S+ .*objstore {__version__}", result.stdout)


def test_only_an_earlier_launcher_is_replaced(tmp_path, install):
    for name in ("real", "link"):
        (tmp_path / name).mkdir()
    (tmp_path / "real/minio").write_text("program")
    (tmp_path / "link/minio").symlink_to(tmp_path / "missing")
    codes = [install(tmp_path / name).exit_code for name in ("real", "link", "new", "new")]
    assert codes == [1, 1, 0, 0]
    assert (tmp_path / "real/minio").read_text() == "program"
    assert not (tmp_path / "missing").exists()


def test_the_installation_warns_about_the_path(tmp_path, install):
    ours, other = tmp_path / "bin", tmp_path
    (other / "minio").touch(0o755)
    assert "Warning" not in install(ours, ours).output
    assert "is not on the PATH" in install(ours, other).output
    assert "comes first" in install(ours, other, ours).output
    assert f"instead of {other}" in install(ours, ours, other).output


def test_the_launcher_becomes_the_server(tmp_path, install):
    install(tmp_path / "a bin")
    line = ["minio", "--anonymous", "server", "--address", "127.0.0.1:0", "."]
    environ = {"PATH": str(tmp_path / "a bin"), "MINIO_BROWSER": "off", "OBJSTORE_WORKERS": "1"}
    environ |= {"MINIO_ACCESS_KEY": "tester", "MINIO_SECRET_KEY": "password", "HOME": str(tmp_path)}
    with subprocess.Popen(
        line, env=environ, cwd=tmp_path, stderr=subprocess.PIPE, text=True
    ) as node:
        try:
            ready = next(text for text in node.stderr if "MinIO Object Storage Server" in text)
            port = int(re.search(r"API: http://127\.0\.0\.1:(\d+)", ready)[1])
            with RawClient("127.0.0.1", port, "tester", "password") as client:
                assert client.send(client.signed(RawCall("PUT", "/box"))).status == 200
        finally:
            node.terminate()
        assert node.wait() == 0
