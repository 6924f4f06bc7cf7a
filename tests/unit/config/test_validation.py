"""What `check` finds wrong, and that it only looks."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from objstore.config.settings import Secret, UserSettings, build_settings, setting_rows
from objstore.config.validation import check

KEY = Secret("12345678")
ALICE = UserSettings(name="alice", access_key="ALICE", secret_key=KEY)
NODE = {"join": ("10.0.0.1",), "cluster_secret_file": Path("/key")}


@pytest.mark.parametrize(
    ("values", "complaint"),
    [
        ({"dirs": ()}, "dirs: name at least one"),
        ({"dirs": (Path("/a"), Path("/a"))}, "/a is given 2 times"),
        ({"dirs": (Path('"/a"'),)}, "is in quotes"),
        ({"dirs": (Path("/disk{1...4}"),)}, "'/disk{1...4}' has braces"),
        ({"dirs": (Path("/$ROOT/a"),)}, "has a variable"),
        ({"dirs": (Path("/disk*"),)}, "has a wildcard"),
        ({"dirs": (Path("file:///a"),)}, "is a URL"),
        ({"dirs": (Path("/a /b"),)}, "'/a /b' looks like several"),
        ({"dirs": (Path("/a:/b"),)}, "looks like several"),
        ({"dirs": (Path("/gr\udcf6sse"),)}, "is not valid UTF-8"),
        ({"dirs": (Path("/a\N{NO-BREAK SPACE}b"),)}, "non-printable"),
        ({"address": "9000"}, "address: '9000' is not HOST:PORT"),
        ({"address": "::1:9000"}, "in brackets"),
        ({"address": "127.0.0.1:70000"}, "not HOST:PORT"),
        ({"dev": True, "address": "0.0.0.0:9000"}, "not a loopback address"),
        ({"tls_cert": Path(__file__)}, "must be set together"),
        ({"tls_cert": Path("/nowhere"), "tls_key": Path(__file__)}, "there is no file /nowhere"),
        ({"domains": ("S3.example.com",)}, "not a domain name"),
        ({"issuer_key_hosts": ("https://h/keys",)}, "is not HOST or HOST:PORT"),
        ({"public_url": "s3.example.com"}, "public_url"),
        ({"public_url": "https://h/path"}, "without a path"),
        ({"region": "US EAST"}, "region"),
        ({"buckets": ("A",)}, "not a bucket name"),
        ({"inline_limit_bytes": 1 << 20}, "inline_limit_bytes"),
        ({"block_bytes": 3_000_000}, "power of two"),
        ({"block_bytes": 128 << 20}, "block_bytes: 134217728 is not from 65536 to 67108864"),
        ({"trash_retention_s": -1.0}, "trash_retention_s: -1.0 is not from 0"),
        ({"change_log_age_s": 0.5}, "change_log_age_s: 0.5 is not from 1"),
        ({"reserve_bytes": 1 << 60}, "leaves no space for data"),
        (NODE | {"peer_address": "10.0.0.1:65534"}, "use a port up to 65533"),
        (NODE | {"peer_address": "10.0.0.1:8999", "address": ":9000"}, "etcd need port 9000"),
        ({"idle_timeout_s": 0.0}, "idle_timeout_s"),
        ({"connections_max": 0}, "max_connections"),
        ({"workers": -1}, "workers: -1 is not from 0 to 64"),
        ({"workers": 65}, "workers: 65 is not from 0 to 64"),
        ({"log_level": "loud"}, "not one of debug, info, warning, error"),
        ({"root_access_key": "root"}, "must be set together"),
        ({"root_access_key": "root", "root_secret_key": Secret("short")}, "at least 8"),
        ({"root_access_key": "root", "root_secret_key": Secret("1234\n56789")}, "a line break"),
        ({"root_access_key": "ro/ot", "root_secret_key": KEY}, "access key has"),
        ({"users": (ALICE, ALICE)}, "the name alice is given 2 times"),
        (
            {"users": (ALICE,), "root_access_key": "ALICE", "root_secret_key": KEY},
            "the access_key ALICE is given 2 times",
        ),
    ],
)
def test_each_fault_is_named_with_its_setting(values, complaint) -> None:
    """A refusal has to say which setting and what would be right."""
    problems = check(build_settings({"dirs": (Path("/data"),), **values}))
    assert any(complaint in problem for problem in problems), problems


def test_what_lies_behind_a_closed_folder_is_told_as_such(tmp_path, monkeypatch) -> None:
    """Certbot keeps certificates where only root may look; a service has a user of its own."""
    behind = tmp_path / "live" / "chain.pem"
    look = Path.stat

    def stat(path, **how):
        if path == behind:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return look(path, **how)

    monkeypatch.setattr(Path, "stat", stat)
    settings = build_settings({"dirs": (behind,), "tls_cert": behind, "tls_key": Path(__file__)})
    said = [line.partition(": ") for line in check(settings)]
    assert [name for name, _, _ in said] == ["dirs", "tls_cert"]
    assert all(f"{behind} is not accessible to user" in cause for _, _, cause in said)
    assert all(cause.endswith("permission denied") for _, _, cause in said)


@pytest.mark.parametrize("value", [-1, 2**63, float("inf")])
def test_no_numeric_setting_takes_a_value_that_its_users_cannot_represent(value) -> None:
    for row in setting_rows():
        if row.limits is not None and (row.name.endswith("_s") or isinstance(value, int)):
            problems = check(build_settings({"dev": True, row.name: value}))
            assert problems[0].startswith(f"{row.names[0]}: {value} is not from"), row.name


def test_all_faults_are_told_at_once() -> None:
    """One restart is enough to see everything."""
    settings = build_settings({"dirs": (), "region": "", "workers": 65, "address": "x"})
    assert len(check(settings)) == 4


def test_sound_settings_pass_and_nothing_is_made(tmp_path) -> None:
    """Checking must be safe to run anywhere: it opens and creates nothing."""
    directory = tmp_path / "new"
    assert check(build_settings({"dirs": (directory,)})) == []
    assert check(build_settings({"dev": True})) == []
    assert not directory.exists()


def test_a_directory_of_an_odd_name_is_taken_when_it_is_there(tmp_path) -> None:
    """A store that lies in one must go on."""
    directory = tmp_path / "{1..2} $a"
    directory.mkdir()
    assert check(build_settings({"dirs": (directory,)})) == []


def test_file_in_place_of_a_directory_is_found(tmp_path) -> None:
    """Found before the start rather than by the first write."""
    file = tmp_path / "file"
    file.touch()
    assert "is not a directory" in check(build_settings({"dirs": (file,)}))[0]
