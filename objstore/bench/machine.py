"""The benchmark environment: machine, Python, version and commit. Results cannot be compared without them."""

from __future__ import annotations

import platform
import subprocess
from pathlib import Path
from typing import Any

import objstore
from objstore.operating_system.machine import usable_cpus

__all__ = ["commit", "cpu_model", "file_system", "machine"]

_GIT_DEADLINE_S = 5.0


def machine() -> dict[str, Any]:
    """Describe this machine's CPU, kernel and Python for a benchmark result."""
    return {
        "cpu": cpu_model(),
        "cores": usable_cpus(),
        "kernel": platform.release(),
        "python": platform.python_version(),
    }


def cpu_model(cpuinfo: Path = Path("/proc/cpuinfo")) -> str:
    """Return the CPU model, or the architecture if the kernel reports no model."""
    try:
        lines = cpuinfo.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        lines = []
    for line in lines:
        name, _, value = line.partition(":")
        if name.strip() == "model name":
            return value.strip()
    return platform.machine()


def commit() -> str:
    """Return the checkout's commit, with `+` if files are modified. Empty outside a checkout."""
    checkout = Path(objstore.__file__).resolve().parents[1]
    if not (checkout / ".git").exists():
        return ""
    try:
        head = _git(checkout, "rev-parse", "--short=12", "HEAD")
        modified_files = _git(checkout, "status", "--porcelain", "--", "objstore")
    except (OSError, subprocess.SubprocessError):
        return ""
    return f"{head}+" if modified_files else head


def file_system(path: Path, mounts: Path = Path("/proc/self/mounts")) -> str:
    """Return the filesystem type of a path, such as `ext4`, or an empty string if it is unknown."""
    resolved = path.resolve()
    try:
        lines = mounts.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return ""
    # The longest mount point above the path applies. Of two mounts at one point, the later one hides the other.
    best_mount_point = ""
    best_type = ""
    for line in lines:
        fields = line.split(" ")
        if len(fields) < 3:
            continue
        _, mount_point, filesystem_type = fields[:3]
        if resolved.is_relative_to(mount_point) and len(mount_point) >= len(best_mount_point):
            best_mount_point = mount_point
            best_type = filesystem_type
    return best_type


def _git(checkout: Path, *arguments: str) -> str:
    """Run git in a checkout, and return its output. Raises `OSError` or `SubprocessError`."""
    done = subprocess.run(  # noqa: S603 - fixed arguments
        ["git", "-C", str(checkout), *arguments],  # noqa: S607 - git as the person's shell finds it
        capture_output=True,
        text=True,
        check=True,
        timeout=_GIT_DEADLINE_S,
    )
    return done.stdout.strip()
