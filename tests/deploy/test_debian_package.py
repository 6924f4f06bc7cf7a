"""The Debian package, installed and used on a Debian system that systemd-nspawn boots."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.deploy.containers import base_archive, built_package, run

pytestmark = pytest.mark.system

DEPENDENCIES = """
    apt-get -qq update &&
    apt-get -qq satisfy --no-install-recommends systemd curl "$(dpkg-deb --field /check/objstore.deb Depends)"
"""
CHECK_UNIT = """\
[Unit]
SuccessAction=poweroff-force
FailureAction=poweroff-force
[Service]
Type=oneshot
TimeoutStartSec=600
ExecStart=/bin/sh -eux /check/debian_check.sh
StandardOutput=file:/check/log
"""


def test_the_service_keeps_its_data_through_restart_upgrade_and_purge(tmp_path) -> None:
    package = built_package(tmp_path / "dist")
    system = tmp_path / "system"
    (system / "check").mkdir(parents=True)
    run("tar", "--extract", "--file", base_archive(), "--directory", system)
    shutil.copy(package, system / "check/objstore.deb")
    shutil.copy(Path(__file__).with_name("debian_check.sh"), system / "check")
    (system / "etc/systemd/system").mkdir(parents=True, exist_ok=True)
    (system / "etc/systemd/system/check.service").write_text(CHECK_UNIT)
    nspawn = ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--console=pipe"]
    nspawn += ["--link-journal=no", "--directory", system]
    run(*nspawn, "--resolv-conf=copy-host", "sh", "-c", DEPENDENCIES, timeout_s=900)
    console = run(
        *nspawn, "--private-network", "--boot", "systemd.unit=check.service", timeout_s=900
    )
    log = system / "check/log"
    assert log.exists(), console.stdout
    assert (system / "check/passed").exists(), log.read_text()
