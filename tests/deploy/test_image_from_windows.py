"""The image and the package, built from files with CRLF line endings and without executable bits."""

from __future__ import annotations

import shutil

import pytest

from tests.deploy.containers import ROOT, build, built_image, podman

pytestmark = pytest.mark.system

SOURCES = (".dockerignore", "LICENSE", "README.md", "pyproject.toml")
FOLDERS = ("objstore", "deploy", "requirements", "tools")
CONTENT = """
    cd /usr/lib/objstore
    find image lib/*/site-packages/objstore -type f ! -name '*.pyc' -printf '%m ' -exec sha256sum {} ';' | sort
"""


@pytest.fixture
def source(tmp_path):
    """The locks stay as they are, so that the layers with the dependencies are reused. pip accepts any line endings."""
    source = tmp_path / "source"
    for folder in FOLDERS:
        shutil.copytree(
            ROOT / folder, source / folder, ignore=shutil.ignore_patterns("__pycache__")
        )
    for name in SOURCES:
        shutil.copy(ROOT / name, source)
    for file in source.rglob("*"):
        if file.is_file() and file.suffix != ".lock" and file.name != "pip.conf":
            file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))
            file.chmod(0o600)
    return source


def test_the_image_has_the_same_files(source) -> None:
    usual = built_image()
    build("image", "--tag", name := f"{usual}-crlf", source=source)
    try:
        command = ("run", "--rm", "--network=none", "--no-healthcheck")
        expected, found = (
            podman(*command, it, "sh", "-ec", CONTENT).stdout for it in (usual, name)
        )
        assert found.splitlines() == expected.splitlines()
        assert "objstore" in podman(*command, name, "mc", "--version").stdout
    finally:
        podman("rmi", name)


@pytest.mark.extended
def test_the_package_installs(source, tmp_path) -> None:
    build("deb", "--output", tmp_path / "dist", source=source)
    script = """
        rm -r /usr/lib/objstore /usr/bin/objstore-node
        dpkg --install --ignore-depends=procps /dist/*.deb
        test -z "$(grep -l "$(printf '\\r')" /lib/systemd/system/objstore* /etc/objstore/*)"
        dpkg --purge objstore
    """
    options = ("--rm", "--network=none", f"--volume={tmp_path}/dist:/dist:ro")
    podman("run", *options, built_image(), "sh", "-euxc", script)
