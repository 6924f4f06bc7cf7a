"""The file of the cluster secret, as machines and people hand it on."""

from __future__ import annotations

import pytest

from objstore.cluster.peers.secret import new_secret
from objstore.config.cluster_secret import read_secret_file, secret_file_notice
from objstore.model.startup import StartupError

SECRET = new_secret(bytes(range(32)))
LINE = f"{SECRET.text}\r\n"


@pytest.mark.parametrize(
    "data",
    [LINE.encode(), LINE.encode("utf-8-sig"), LINE.encode("utf-16"), LINE.encode("utf-8-sig") * 2],
)
def test_every_encoding_of_an_editor_is_read(tmp_path, data) -> None:
    """PowerShell writes UTF-16, Notepad a mark at the beginning, and joined files have one in the middle."""
    file = tmp_path / "cluster.key"
    file.write_bytes(data)
    assert read_secret_file(file) == (SECRET,)


@pytest.mark.parametrize(
    ("make", "why"),
    [
        (lambda file: None, "there is no file"),
        (lambda file: file.mkdir(), "cannot read .*: Is a directory"),
        (lambda file: file.write_bytes(b""), "contains no cluster secret"),
        (lambda file: file.write_bytes(b"\xff\xfe\x00"), "is not in UTF-8"),
    ],
)
def test_a_file_that_cannot_be_used_is_told_with_its_path(tmp_path, make, why) -> None:
    """Somebody mounted it at another place, or copied half of it."""
    file = tmp_path / "cluster.key"
    make(file)
    with pytest.raises(StartupError, match=why) as refused:
        read_secret_file(file)
    assert str(file) in refused.value.causes[0]


@pytest.mark.parametrize(("mode", "is_told"), [(0o600, False), (0o440, False), (0o644, True)])
def test_an_open_file_is_told_and_read(tmp_path, mode, is_told) -> None:
    """Mounted secrets are often readable for all: the node works, and its operator knows."""
    file = tmp_path / "cluster.key"
    file.write_text(LINE, encoding="utf-8")
    file.chmod(mode)
    assert bool(secret_file_notice(file)) is is_told
