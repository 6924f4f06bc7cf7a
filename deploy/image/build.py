#!/usr/bin/env python3
"""Builds the container image or the Debian package with Podman or Docker.

This runs the Containerfile in this directory. It also passes this machine's pip index settings as build secrets, and accepts a
root filesystem archive as the base for machines that cannot reach a registry.
"""

# ruff: noqa: S603 - runs the container engine that the user chose

from __future__ import annotations

import argparse
import hashlib
import runpy
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tools"))
import package_sources  # noqa: E402 - a script has no package, so the line above locates it

VERSION = runpy.run_path(str(ROOT / "objstore" / "__init__.py"))["__version__"]
PIP_SETTINGS = ("index-url", "extra-index-url", "trusted-host", "proxy", "timeout", "retries")
"""The settings that work inside a container, because they name no local file."""
PACKAGE_BASE = "docker.io/library/debian:12-slim"
"""The default base of the package. The Containerfile names that of the image."""


def base_image(engine: str, base: str) -> str:
    """Return the image name for `--base`, importing an archive the first time."""
    if not base.endswith((".tar", ".tar.gz", ".tar.xz")):
        return base
    with Path(base).open("rb") as archive:
        digest = hashlib.file_digest(archive, "sha256").hexdigest()
    name = f"localhost/objstore-base:{digest[:12]}"
    known = subprocess.run([engine, "image", "inspect", name], capture_output=True, check=False)
    if known.returncode != 0:
        subprocess.run([engine, "import", base, name], check=True)
    return name


def index_options(directory: Path) -> list[str]:
    """Return the build options that let pip reach this machine's package index. Writes a file into `directory`."""
    settings = package_sources.pip_settings()
    lines = [f"{name} = {settings[name]}" for name in PIP_SETTINGS if name in settings]
    options = []
    if "cert" in settings:
        lines.append("cert = /run/secrets/pip-ca")
        options += ["--secret", f"id=pip-ca,src={settings['cert']}"]
    if lines:
        (directory / "pip.conf").write_text("\n".join(["[global]", *lines, ""]), encoding="utf-8")
        # Such an index may be reachable only from the host's network.
        options += ["--secret", f"id=pip.conf,src={directory / 'pip.conf'}", "--network", "host"]
    return options


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.epilog = "Other options are passed to the engine's build command."
    parser.add_argument("target", choices=["image", "deb"])
    parser.add_argument("--base", help="a Debian image, or a .tar of a Debian root filesystem")
    parser.add_argument("--engine", help="default: podman if it is installed, else docker")
    parser.add_argument(
        "--tag", help=f"the image's name (default: objstore and objstore:{VERSION})"
    )
    parser.add_argument("--output", default=ROOT / "dist", help="the package's directory")
    chosen, extra = parser.parse_known_args()
    engine = chosen.engine or ("podman" if shutil.which("podman") else "docker")
    if shutil.which(engine) is None:
        sys.exit(f"build: {engine} was not found: install Podman or Docker")
    options = ["--file", str(Path(__file__).with_name("Containerfile")), "--target", chosen.target]
    if chosen.target == "image":
        tags = [chosen.tag] if chosen.tag else ["objstore", f"objstore:{VERSION}"]
        options += ["--build-arg", f"VERSION={VERSION}", *(f"--tag={tag}" for tag in tags)]
    else:
        Path(chosen.output).mkdir(parents=True, exist_ok=True)
        options += ["--output", f"type=local,dest={chosen.output}"]
    if Path(engine).name == "podman":
        options += ["--format", "docker"]  # the OCI format drops HEALTHCHECK
    try:
        if base := chosen.base or (chosen.target == "deb" and PACKAGE_BASE):
            options += ["--build-arg", f"BASE={base_image(engine, base)}"]
        with tempfile.TemporaryDirectory() as secrets:
            options += index_options(Path(secrets))
            subprocess.run([engine, "build", *options, *extra, str(ROOT)], check=True)
    except OSError as error:
        sys.exit(f"build: {error}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"build: `{engine} {error.cmd[1]}` failed; see its output above")
    return 0


if __name__ == "__main__":
    sys.exit(main())
