"""What tests want from the machine: one table for the start of `make test`, for skips and for the end.

    python3 -m tests.needs      tells what `make test` takes, and what it will not test on this machine

A test asks with `require`, by name: where a thing is missing it is skipped, and the end of the report says so once more. Nothing
else in tests/ skips. Runs before there is an environment, so it needs Python alone.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
CLIENTS_BIN = ROOT / ".venv-clients" / "bin"
CLIENTS_CACHE = (
    Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "objstore-clients"
)
CLIENTS_FOLDERS = (CLIENTS_BIN, CLIENTS_CACHE / "bin", CLIENTS_CACHE / "s5cmd")
"""Where clients of other people are, before PATH."""

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
BROWSER_ENVIRONMENT = ROOT / ".venv-clients-browser"
PLAYWRIGHT = BROWSER_ENVIRONMENT.joinpath(
    *("lib", "python{}.{}".format(*sys.version_info), "site-packages")
)
"""Packages that tests load beside their own."""
TMPFS = Path("/dev/shm")
RUBY_SDK = Path("/usr/lib/ruby/vendor_ruby/aws-sdk-s3.rb")
MOUNTING = ("unshare", "--mount", *(() if os.geteuid() == 0 else ("--map-root-user",)))
"""Runs a command that may mount what it alone sees."""


@dataclass(frozen=True)
class Need:
    """A thing that some machines lack."""

    untested: str
    """What is not tested without it."""
    why_not: Callable[[], str]
    """Says what is missing; empty where all is there."""
    remedy: str
    fetched_with: str = ""
    """The program with which `make test` gets it by itself."""
    must_in_ci: bool = False
    """Whether its absence is an error in CI."""


def programs(*names: str) -> Callable[[], str]:
    """Look for programs where the tests of clients look for them."""

    def why_not() -> str:
        path = os.pathsep.join([*map(str, CLIENTS_FOLDERS), os.environ.get("PATH", "")])
        missing = [name for name in names if shutil.which(name, path=path) is None]
        return f"no {' and no '.join(missing)}" if missing else ""

    return why_not


def built(language: str, *names: str) -> Callable[[], str]:
    """Look for the clients in a language, and for the programs that run them."""

    def why_not() -> str:
        is_built = (CLIENTS_CACHE / language / "built").is_file()
        return programs(*names)() or ("" if is_built else "not built")

    return why_not


def _why_no_browser() -> str:
    return "" if any(map(shutil.which, BROWSERS)) else f"no {BROWSERS[0]}"


def _why_no_playwright() -> str:
    return "" if (PLAYWRIGHT / "playwright").is_dir() else "no Playwright for this Python"


def _why_no_etcd() -> str:
    from tests.kit.machines.etcd_process import find_etcd

    return "" if find_etcd() else "no etcd of 3.5.6 or later"


def _why_no_release() -> str:
    if missing := programs("git", "tar")():
        return missing
    command = ["git", "cat-file", "-e", "fadf873:objstore"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    return "the Git history lacks commit fadf873" if found.returncode else ""


def _why_no_tmpfs() -> str:
    is_usable = os.access(TMPFS, os.W_OK) and shutil.disk_usage(TMPFS).free > 1 << 30
    return "" if is_usable else f"no {TMPFS} with 1 GiB free"


def _why_no_drives() -> str:
    from tests.kit.machines.loop_drives import why_not

    return why_not()


def _why_no_machines() -> str:
    from tests.kit.machines.hosts import why_not

    return why_not()


def _why_no_more_clients() -> str:
    locks = (ROOT / "requirements").glob("more-clients*.lock")
    missing = [lock for lock in locks if not (ROOT / f".venv-{lock.stem}/bin/python").exists()]
    return "not installed" if missing else ""


def _why_no_mounts() -> str:
    usable = os.access("/dev/fuse", os.R_OK | os.W_OK)
    return programs("s3fs", "fusermount")() or ("" if usable else "no access to /dev/fuse")


def _why_no_ruby() -> str:
    return programs("ruby")() or ("" if RUBY_SDK.exists() else "not installed")


def _why_no_mounting() -> str:
    if missing := programs("unshare")():
        return missing
    tried = subprocess.run([*MOUNTING, "true"], capture_output=True, check=False)
    return "no right to mount anything" if tried.returncode else ""


MINUTES = 13
"""What `make test` takes on two cores that nobody else uses, measured as CI runs it."""
DOWNLOADED_MB, LEFT_MB = 280, 1010
"""Packages that the first `make test` fetches, and the environments made of them. Files in uv's cache are the same by links."""
SKIPPED = "not tested: "
GET = "`make client-programs`"
NEEDS = {
    "clients": Need(
        "clients that are Python packages",
        programs("aws", "s3cmd"),
        "run `make clients`",
        fetched_with="make",
        must_in_ci=True,
    ),
    "etcd": Need(
        "the control store of a cluster",
        _why_no_etcd,
        "put etcd on PATH, or run `make etcd` where there is apt-get",
        fetched_with="apt-get",
        must_in_ci=True,
    ),
    "release": Need(
        "a rolling upgrade from the previous release",
        _why_no_release,
        "use a full clone, or run `git fetch --unshallow`",
    ),
    "drives": Need(
        "faults of real filesystems",
        _why_no_drives,
        "run the tests as root where loop devices can be mounted",
        must_in_ci=True,
    ),
    "machines": Need(
        "cuts between machines",
        _why_no_machines,
        "run the tests as root where network namespaces can be made",
    ),
    "tmpfs": Need(
        "the ephemeral storage warning",
        _why_no_tmpfs,
        "give the container more shared memory (--shm-size)",
    ),
    "cc": Need("single calls that fail", programs("cc"), "install a C compiler"),
    "browser": Need("pages of a real browser", _why_no_browser, f"{GET} as root"),
    "playwright": Need(
        "the web console in a browser",
        _why_no_playwright,
        "run `make clients`",
        fetched_with="make",
        must_in_ci=True,
    ),
    "curl": Need("curl as a client", programs("curl"), "install curl"),
    "rclone": Need("rclone as a client", programs("rclone"), f"{GET} as root"),
    "restic": Need("restic as a client", programs("restic"), f"{GET} as root"),
    "duplicity": Need("duplicity as a client", programs("gpg"), "install gnupg"),
    "s3fs": Need("a bucket mounted with s3fs", _why_no_mounts, f"{GET} as root"),
    "gdal": Need("GDAL as a client", programs("gdalinfo", "gdal_translate"), f"{GET} as root"),
    "docker-registry": Need(
        "the Docker registry as a client", programs("docker-registry", "curl"), f"{GET} as root"
    ),
    "s5cmd": Need("s5cmd as a client", programs("s5cmd"), f"{GET} where there is Go"),
    "go": Need("the SDK for Go", built("go"), f"{GET} where there is Go"),
    "java": Need(
        "the SDK for Java",
        built("java", "java", "keytool"),
        f"{GET} where there are Maven and a JDK",
    ),
    "javascript": Need(
        "the SDKs for JavaScript, and types in the web console",
        built("javascript", "node"),
        f"{GET} where there is npm",
    ),
    "ruby": Need("the SDK for Ruby", _why_no_ruby, f"{GET} as root"),
    "mounting": Need(
        "SDKs with nothing but an endpoint",
        _why_no_mounting,
        "run the tests as root: names below localhost need a hosts file of their own",
    ),
    "more-clients": Need(
        "polars, Delta Lake, Iceberg, zarr, DuckDB, duplicity, aioboto3 and boto3 1.36",
        _why_no_more_clients,
        "`make clients-all`",
    ),
    "litestream": Need(
        "Litestream as a client", programs("litestream"), "`make clients-all` where there is Go"
    ),
}


@cache
def why_not(name: str) -> str:
    """Return what is missing of a need, what that means and what to do; empty where all is there."""
    need = NEEDS[name]
    cause = need.why_not()
    return f"{need.untested}: {cause}; {need.remedy}" if cause else ""


def require(name: str) -> None:
    """Go on where a need is met. Else the test is skipped, or fails where CI must have it."""
    import pytest

    if not (cause := why_not(name)):
        return
    if NEEDS[name].must_in_ci and os.environ.get("CI"):
        pytest.fail(SKIPPED + cause)
    pytest.skip(SKIPPED + cause)


def closing_lines(reasons: Iterable[str]) -> list[str]:
    """Return a line for each need that was not met, with the number of tests that did not run."""
    causes = Counter(reason.partition(SKIPPED)[2] for reason in reasons if SKIPPED in reason)
    return [f"{cause} ({count} tests)" for cause, count in sorted(causes.items())]


def main() -> int:
    """Tell what a run takes, and what it will leave out on this machine; what it fetches by itself does not count."""
    print(
        f"test: takes {MINUTES} minutes on two cores; the first time it downloads {DOWNLOADED_MB} MB and leaves {LEFT_MB} MB here"
    )
    names = [name for name, need in NEEDS.items() if not shutil.which(need.fetched_with or "-")]
    missing = [cause for name in names if (cause := why_not(name))]
    if missing:
        print("test: this machine lacks what some tests need. Not tested will be:")
        print("".join(f"    {cause}\n" for cause in missing), end="", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
