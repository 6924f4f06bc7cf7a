"""The installer of third-party programs reports every failure in its exit code."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.needs import ROOT


def test_installer_without_package_managers_fails_and_names_each_part(tmp_path):
    done = subprocess.run(
        [sys.executable, "-I", ROOT / "tools/client_programs.py"],
        env={"PATH": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    for part in ("packages", "conda", "javascript", "go", "java", "kafka"):
        assert f"clients: {part}: FAILED" in done.stdout
    assert not list(tmp_path.rglob("built"))


def test_package_whose_program_was_deleted_fails_although_apt_succeeds(monkeypatch, tmp_path):
    import client_programs

    (tmp_path / "apt-get").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(client_programs, "SERVICE_POLICY", tmp_path / "policy")
    with pytest.raises(client_programs.CannotGetError, match="apt-get reinstall restic"):
        client_programs.install_packages({"restic": "restic"})
