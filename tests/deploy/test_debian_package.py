"""The Debian package, installed in a container. With `OBJSTORE_BOOT=1` it also runs on a system that systemd-nspawn boots."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.deploy.booted_debian import HOME, BootedDebian, system_image
from tests.deploy.containers import base_archive, built_image, built_package, podman, run
from tests.kit import manual
from tests.kit.clients.certificates import make_certificates

pytestmark = pytest.mark.system

WITHOUT_SYSTEMD = """
    rm -r /usr/lib/objstore /usr/bin/objstore-node
    unset OBJSTORE_ADDRESS OBJSTORE_CONSOLE_ADDRESS
    # procps is needed only by the unit's reload command.
    dpkg --install --ignore-depends=procps /objstore.deb
    test -L /etc/systemd/system/multi-user.target.wants/objstore.service
    install --directory --owner objstore /var/lib/objstore
    setpriv --reuid objstore --regid objstore --clear-groups $(sed -n 's/^ExecStart=//p' /lib/systemd/system/objstore.service) &
    until objstore-node healthcheck; do kill -0 $!; sleep 0.5; done
    test ! -e /etc/systemd/system/timers.target.wants/objstore-backup.timer
    unit=/lib/systemd/system/objstore-backup.service
    export $(sed -n 's/^Environment=//p' $unit)
    install --directory --owner objstore $BACKUP_TO
    setpriv --reuid objstore --regid objstore --clear-groups sh -c "$(sed -n 's/^ExecStart=//p' $unit)"
    objstore-node status --config /etc/objstore/objstore.toml | grep '^Last backup'
    kill $!
    wait $!
    dpkg --purge objstore
    test ! -e /usr/lib/objstore
    test -s /var/lib/objstore/root-keys.toml
"""
DEPENDENCIES = """
    apt-get -qq update &&
    apt-get -qq satisfy --no-install-recommends systemd curl etcd-server "$(dpkg-deb --field /check/objstore.deb Depends)"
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


# The package for Debian 13 shares its layers with the image. Debian 12 needs a build of its own.
@pytest.mark.parametrize("release", ["13", pytest.param("12", marks=pytest.mark.extended)])
def test_the_package_serves_and_keeps_its_data_when_it_is_purged(tmp_path, release) -> None:
    package = built_package(tmp_path / "dist", release)
    assert f"+debian{release}_" in package.name
    options = ["--rm", "--network=none", "--timeout=280", f"--volume={package}:/objstore.deb:ro"]
    podman("run", *options, built_image(release), "sh", "-euxc", WITHOUT_SYSTEMD)
    if os.environ.get("OBJSTORE_BOOT"):
        check_on_a_booted_system(package, tmp_path / "system", release)


@pytest.mark.extended
def test_the_procedures_of_the_manual_work(tmp_path) -> None:
    """The `console` blocks of docs/debian.md, in order. The drives are folders."""
    package = built_package(tmp_path / "dist", "13")
    depends = run("dpkg-deb", "--field", package, "Depends").stdout.strip()
    tls = make_certificates(tmp_path)
    files = {package: package.name, tls.cert: "chain.pem", tls.key: "key.pem"}
    options = ["--network=none", *(f"--volume={file}:{HOME}/{to}:ro" for file, to in files.items())]
    settings, drop_in = "/etc/objstore/objstore.toml", "/etc/systemd/system/objstore.service.d"
    with BootedDebian(system_image(["sudo", depends]), options) as system:
        system.check("echo 'APT::Get::Assume-Yes true;' > /etc/apt/apt.conf.d/yes")
        system.check(f"mkdir /mnt/a /mnt/b /mnt/c {drop_in}")
        for text in manual.sections("debian.md").values():
            for item in re.split(r"(?m)^\d\. ", text):
                for line in "".join(manual.blocks(item, "toml")).splitlines():
                    system.check(f"sed -i '/^{line.split()[0]} /d' {settings}")
                    system.check(f"echo {shlex.quote(line)} >> {settings}")
                for block in manual.blocks(item, "ini"):
                    system.check(f"echo {shlex.quote(block)} > {drop_in}/override.conf")
                    system.check("systemctl daemon-reload")
                for step in manual.steps("".join(manual.blocks(item, "console"))):
                    step.verify(system.check(step.command))
        system.check("test -s /mnt/a/root-keys.toml && test ! -e /usr/lib/objstore")


def check_on_a_booted_system(package: Path, system: Path, release: str) -> None:
    (system / "check").mkdir(parents=True)
    run("tar", "--extract", "--file", base_archive(release), "--directory", system)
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
