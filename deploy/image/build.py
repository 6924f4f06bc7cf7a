#!/usr/bin/env python3
"""Builds the container image or the Debian package with Podman or Docker.

This runs the Containerfile in this directory. It also applies this machine's pip index settings, and accepts a root filesystem
archive as the base for machines that cannot reach a registry. Docker needs neither BuildKit nor buildx.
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
import uuid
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


def copy_context(context: Path) -> None:
    """Copy the paths that `.dockerignore` admits."""
    patterns = (ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines()
    for name in (pattern[1:] for pattern in patterns if pattern.startswith("!")):
        (context / name).parent.mkdir(parents=True, exist_ok=True)
        if (ROOT / name).is_dir():
            ignored = shutil.ignore_patterns("__pycache__")
            shutil.copytree(ROOT / name, context / name, symlinks=True, ignore=ignored)
        else:
            shutil.copy2(ROOT / name, context / name)


def add_pip_settings(context: Path) -> list[str]:
    """Write this machine's pip settings into a build context, and return the build options that they need."""
    folder, settings = context / "deploy/image/pip", package_sources.pip_settings()
    lines = [f"{name} = {settings[name]}" for name in PIP_SETTINGS if name in settings]
    if "cert" in settings:
        certificates = Path(settings["cert"]).expanduser()
        (shutil.copytree if certificates.is_dir() else shutil.copyfile)(certificates, folder / "ca")
        lines.append("cert = /etc/xdg/pip/ca")
    if not lines:
        return []
    (folder / "pip.conf").write_text("\n".join(["[global]", *lines, ""]), encoding="utf-8")
    return ["--network", "host"]  # Such an index may be reachable only from the host's network.


def build(engine: str, options: list[str]) -> None:
    """Build from a private copy of the context, because the legacy builder has no build secrets."""
    # Docker from a snap has its own /tmp.
    parent = ROOT if str(shutil.which(engine)).startswith("/snap/") else None
    with tempfile.TemporaryDirectory(prefix="objstore-context-", dir=parent) as folder:
        context = Path(folder)
        copy_context(context)
        own = ["--file", str(context / "deploy/image/Containerfile"), *add_pip_settings(context)]
        if Path(engine).stem == "podman":
            own += ["--format", "docker"]  # the OCI format drops HEALTHCHECK
        subprocess.run([engine, "build", *own, *options, folder], check=True)


def build_package(engine: str, options: list[str], output: Path) -> None:
    """Copy the package out of a container that never runs, because the legacy builder has no `--output`."""
    name = f"objstore-package-{uuid.uuid4().hex[:12]}"
    output.mkdir(parents=True, exist_ok=True)
    build(engine, [f"--tag={name}", *options])
    try:
        create = [engine, "create", "--name", name, name, "none"]
        subprocess.run(create, stdout=subprocess.DEVNULL, check=True)
        subprocess.run([engine, "cp", f"{name}:/packages/.", str(output.absolute())], check=True)
    finally:
        for command in ("rm", "rmi"):
            subprocess.run([engine, command, name], capture_output=True, check=False)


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
    options = ["--target", chosen.target]
    try:
        if base := chosen.base or (chosen.target == "deb" and PACKAGE_BASE):
            options += ["--build-arg", f"BASE={base_image(engine, base)}"]
        if chosen.target == "image":
            tags = [chosen.tag] if chosen.tag else ["objstore", f"objstore:{VERSION}"]
            options += ["--build-arg", f"VERSION={VERSION}", *(f"--tag={tag}" for tag in tags)]
            build(engine, [*options, *extra])
        else:
            build_package(engine, [*options, *extra], Path(chosen.output))
    except OSError as error:
        sys.exit(f"build: {error}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"build: `{engine} {error.cmd[1]}` failed; see its output above")
    return 0


if __name__ == "__main__":
    sys.exit(main())
