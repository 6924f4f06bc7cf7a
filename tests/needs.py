"""Test prerequisites that a machine may lack, and the reports about them.

    python3 -m tests.needs [test] [test-system]     prints each tier's duration and what it will skip on this machine
    python3 -m tests.needs --other-tiers            prints what the other targets add to `make test`
    .venv/bin/python -m tests.needs --check         fails unless this machine has everything that CI requires

A test calls `require` with the name of a prerequisite and is skipped if it is missing. Nothing else in tests/ may skip.
In CI a skip is a failure (see tests/tiers.py), unless its prerequisite is in `OPTIONAL_IN_CI`, or is a feature that this
operating system lacks. Linux has every such feature.
This module runs before the environment exists, so it uses only the standard library.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

CORE, FAST, SYSTEM = "test", "test-fast", "test-system"
"""The tiers, named by their make targets. tests/tiers.py assigns tests to them."""
MINUTES = {CORE: 3, FAST: 13, SYSTEM: 32}
"""The duration of each tier on two idle cores."""
INSTALLED_MB = {CORE: 400, FAST: 400, SYSTEM: 1120}
"""The size of the environments and tools that each tier needs in the checkout."""
OTHER_TIERS = {
    "gates": "type checks and the project's conventions (1 minute)",
    FAST: f"the other unit, HTTP, simulation and compatibility tests ({MINUTES[FAST]} minutes)",
    SYSTEM: f"clusters, crashes, upgrades, other clients and the browser ({MINUTES[SYSTEM]} minutes; some need root)",
    "test-extended": "slower variants of the system tests",
    "test-changed": "the fast tests that your changes can affect",
}
current_tier = SYSTEM
"""The tier of the running test."""

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
ROOT = Path(__file__).resolve().parents[1]
CLIENTS_BIN = ROOT / ".venv-clients" / "bin"
CLIENTS_CACHE = (
    Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "objstore-clients"
)
CLIENTS_FOLDERS = (CLIENTS_BIN, CLIENTS_CACHE / "bin", CLIENTS_CACHE / "conda/bin")
"""Directories with third-party programs, searched before PATH."""

BROWSERS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""In order of preference. The headless shell opens no browser window for each context, and thus needs half the CPU time."""
BROWSER_ENVIRONMENT = ROOT / ".venv-clients-browser"
PLAYWRIGHT = BROWSER_ENVIRONMENT.joinpath(
    *("lib", "python{}.{}".format(*sys.version_info), "site-packages")
)
"""The site-packages directory from which the console tests import Playwright."""
EARLIER_MINIOS = {
    release: CLIENTS_CACHE / f"minio-{release}/bin/minio"
    for release in ("2023.08", "2024.02", "2024.12")
}
ARM64_BIN = ROOT / ".tools/arm64/bin"
WINE_STAMP = ROOT / ".tools/wine/stamp"
TMPFS = Path("/dev/shm")
RUBY_SDK = Path("/usr/lib/ruby/vendor_ruby/aws-sdk-s3.rb")
RABBITMQ = "/usr/lib/rabbitmq/bin/rabbitmq-server"
IS_ROOT = hasattr(os, "geteuid") and os.geteuid() == 0
MOUNTING = ("unshare", "--mount", *(() if IS_ROOT else ("--map-root-user",)))
"""The prefix that runs a command in a private mount namespace."""


@dataclass(frozen=True)
class Need:
    """A prerequisite that some machines lack."""

    untested: str
    """The subject of the tests that need it."""
    why_not: Callable[[], str]
    """Returns the missing part, or an empty string."""
    remedy: str
    fetched_with: str = ""
    """The program that `make test-system` uses to fetch it."""
    tiers: tuple[str, ...] = (SYSTEM,)
    """The tiers whose tests may require it."""
    is_platform_feature: bool = False


def feature(untested: str, *platforms: str) -> Need:
    """Return a prerequisite that Linux and the given platforms have, and that nobody can install."""
    system = {"darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
    cause = "" if sys.platform in {"linux", *platforms} else f"not available on {system}"
    tiers = (CORE, FAST, SYSTEM)
    return Need(untested, lambda: cause, "use Linux", tiers=tiers, is_platform_feature=True)


def program(name: str) -> str:
    """Return the path of a third-party program, or an empty string if it is not installed."""
    path = os.pathsep.join([*map(str, CLIENTS_FOLDERS), os.environ.get("PATH", ""), "/usr/sbin"])
    return shutil.which(name, path=path) or ""


def programs(*names: str) -> Callable[[], str]:
    """Return a check that the programs are installed."""

    def why_not() -> str:
        missing = [name for name in names if not program(name)]
        return f"{' and '.join(missing)} not found" if missing else ""

    return why_not


def built(language: str, product: str, *names: str) -> Callable[[], str]:
    """Return a check that the test clients for a language are built and their runtimes are installed.

    `product` is a file or directory that the build creates.
    """

    def why_not() -> str:
        is_built = all((CLIENTS_CACHE / language / name).exists() for name in ("built", product))
        return programs(*names)() or ("" if is_built else "not built")

    return why_not


def _why_no_browser() -> str:
    return "" if any(map(shutil.which, BROWSERS)) else f"{BROWSERS[0]} not found"


def _why_no_playwright() -> str:
    return (
        ""
        if (PLAYWRIGHT / "playwright").is_dir()
        else "Playwright is not installed for this Python"
    )


def _why_no_etcd() -> str:
    from tests.kit.machines.etcd_process import find_etcd

    return "" if find_etcd() else "etcd 3.5.6 or later not found"


def _why_no_etcd_versions() -> str:
    from tests.kit.machines.etcd_versions import MINORS, etcd_programs

    missing = [f"3.{minor}" for minor in MINORS if minor not in etcd_programs()]
    return f"etcd {' and '.join(missing)} not found" if missing else ""


def _why_no_release() -> str:
    if missing := programs("git", "tar")():
        return missing
    for commit in ("fadf873", "d37f80e8", "a852f77c", "901fdc7c", "a60ea06e", "776c96fe"):
        command = ["git", "cat-file", "-e", f"{commit}:objstore"]
        if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:
            return f"the Git history lacks commit {commit}"
    return ""


def tmpfs(free_mib: int) -> Callable[[], str]:
    """Return a check that the shared memory filesystem has this much free space."""

    def why_not() -> str:
        is_usable = os.access(TMPFS, os.W_OK) and shutil.disk_usage(TMPFS).free > free_mib << 20
        return "" if is_usable else f"{TMPFS} is missing or has less than {free_mib} MiB free"

    return why_not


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


def _why_no_bindfs() -> str:
    usable = IS_ROOT and os.access("/dev/fuse", os.R_OK | os.W_OK)
    return programs("bindfs", "setpriv")() or ("" if usable else "no root access to /dev/fuse")


def _why_no_ruby() -> str:
    return programs("ruby")() or ("" if RUBY_SDK.is_file() else "not installed")


def _why_no_mc() -> str:
    # On Debian, `mc` on PATH is the file manager Midnight Commander.
    return "" if (CLIENTS_CACHE / "conda/bin/mc").is_file() else "mc not found"


def _why_no_containers() -> str:
    missing = programs("buildah", "podman", "runc", "mmdebstrap", "bwrap")()
    return missing or ("" if IS_ROOT else "not running as root")


def _why_no_mounting() -> str:
    if missing := programs("unshare")():
        return missing
    tried = subprocess.run([*MOUNTING, "true"], capture_output=True, check=False)
    return "no permission to create a mount namespace" if tried.returncode else ""


SKIPPED = "not tested: "
GET = "run `make client-programs`"
GET_CONDA = f"{GET} (needs micromamba)"
NEEDS = {
    "fork-server": feature("the fork server"),
    "several-directories": feature("several directories and clusters"),
    "workers": feature("worker processes"),
    "byte-names": feature("file names that are not Unicode"),
    "proc": feature("the metrics of the process"),
    "descriptors": feature("catalog scans in the order of the disk"),
    "linux-calls": feature("direct calls of the C library of Linux"),
    "fork": feature("forked processes", "darwin"),
    "file-limit": feature("limits on open files", "darwin"),
    "clients": Need(
        "the AWS CLI, s3cmd and other Python clients",
        programs("aws", "s3cmd"),
        "run `make clients`",
        fetched_with="make",
    ),
    "etcd": Need(
        "clusters and their control store",
        _why_no_etcd,
        "put etcd on PATH, or run `make etcd` (needs apt-get)",
        fetched_with="apt-get",
    ),
    "etcd-versions": Need(
        "etcd upgrades and mixed etcd versions",
        _why_no_etcd_versions,
        "run `make etcd-versions` (needs Debian and Go)",
        fetched_with="go",
    ),
    "release": Need(
        "upgrades from earlier releases",
        _why_no_release,
        "use a full clone, or run `git fetch --unshallow`",
    ),
    "drives": Need(
        "filesystem faults",
        _why_no_drives,
        "run the tests as root on a machine with loop devices",
    ),
    "filesystems": Need(
        "XFS, btrfs, overlayfs, mergerfs and exFAT",
        lambda: (
            programs("mkfs.xfs", "mkfs.btrfs", "mkfs.exfat", "mount.exfat-fuse", "mergerfs")()
            or _why_no_drives()
        ),
        f"{GET} as root",
    ),
    "bindfs": Need("mounts that respond to nothing", _why_no_bindfs, f"{GET} as root"),
    "machines": Need(
        "network partitions",
        _why_no_machines,
        "run the tests as root on a machine with network namespaces",
    ),
    "tmpfs": Need(
        "metrics, warnings, jobs and recovery on standalone backends",
        tmpfs(24),
        "give the container more shared memory (--shm-size)",
        tiers=(CORE, FAST, SYSTEM),
    ),
    "large-tmpfs": Need(
        "metrics, warnings, jobs and recovery in a cluster",
        tmpfs(1024),
        "give the container more shared memory (--shm-size)",
    ),
    "git": Need("the checks before a release", programs("git"), "install git", tiers=(FAST,)),
    "glibc": Need(
        "the tuning of the memory allocator",
        lambda: "" if platform.libc_ver()[0] == "glibc" else "the C library is not glibc",
        "use a distribution with glibc",
        tiers=(FAST,),
    ),
    "cc": Need("failing system calls and power loss", programs("cc"), "install a C compiler"),
    "browser": Need("browser uploads and the web console", _why_no_browser, f"{GET} as root"),
    "playwright": Need(
        "the web console in a browser",
        _why_no_playwright,
        "run `make clients`",
        fetched_with="make",
    ),
    "curl": Need("curl as a client", programs("curl"), "install curl"),
    "jq": Need("the commands of the manual that use jq", programs("jq"), f"{GET} as root"),
    "rclone": Need("rclone as a client", programs("rclone"), f"{GET} as root"),
    "restic": Need("restic as a client", programs("restic"), f"{GET} as root"),
    "duplicity": Need("duplicity as a client", programs("gpg"), "install gnupg"),
    "s3fs": Need("a bucket mounted with s3fs", _why_no_mounts, f"{GET} as root"),
    "gdal": Need("GDAL as a client", programs("gdalinfo", "gdal_translate"), f"{GET} as root"),
    "docker-registry": Need(
        "the Docker registry as a client", programs("docker-registry", "curl"), f"{GET} as root"
    ),
    "s5cmd": Need("s5cmd as a client", programs("s5cmd"), GET_CONDA),
    "go": Need("the SDK for Go", built("go", "client"), f"{GET} (needs Go)"),
    "java": Need(
        "the SDK for Java",
        built("java", "classes", "java", "keytool"),
        f"{GET} (needs Maven and a JDK)",
    ),
    "javascript": Need(
        "the SDKs for JavaScript, and the web console's types and vendored libraries",
        built("javascript", "node_modules", "node"),
        f"{GET} (needs npm)",
    ),
    "ruby": Need("the SDK for Ruby", _why_no_ruby, f"{GET} as root"),
    "mounting": Need(
        "SDKs configured with only an endpoint URL",
        _why_no_mounting,
        "run the tests as root (subdomains of localhost need a private hosts file)",
    ),
    "more-clients": Need(
        "polars, Delta Lake, Iceberg, zarr, DuckDB, Spark, ClickHouse, duplicity, aioboto3 and boto3 1.36",
        _why_no_more_clients,
        "run `make clients-all`",
    ),
    "iceberg-java": Need(
        "the catalog against Iceberg's Java library",
        built("iceberg-java", "classes", "java"),
        "run `make clients-all` (needs Maven and a JDK)",
    ),
    "trino": Need(
        "Trino as a client",
        lambda: built("trino", "jars")() or built("jdk", "bin/java")(),
        "run `make clients-all` (needs Maven and micromamba)",
    ),
    "litestream": Need(
        "Litestream as a client", programs("litestream"), "run `make clients-all` (needs Go)"
    ),
    "opentofu": Need(
        "OpenTofu with the AWS provider",
        built("opentofu", "bin"),
        "run `make clients-all` (needs micromamba)",
    ),
    "mc": Need("the MinIO client", _why_no_mc, GET_CONDA),
    "minio": Need("a MinIO server as the source of imports", programs("minio"), GET_CONDA),
    "earlier-minios": Need(
        "the drives of earlier MinIO releases",
        programs(*map(str, EARLIER_MINIOS.values())),
        "run `make clients-all` (needs micromamba)",
    ),
    "nats": Need("notifications to NATS", programs("nats-server"), f"{GET} as root"),
    "redis": Need("notifications to Redis", programs("redis-server"), f"{GET} as root"),
    "mqtt": Need("notifications over MQTT", programs("mosquitto"), f"{GET} as root"),
    "amqp": Need("notifications over AMQP", programs(RABBITMQ, "epmd"), f"{GET} as root"),
    "kafka": Need("notifications to Kafka", built("kafka", "jars", "java"), f"{GET} (needs Maven)"),
    "vault": Need("master keys in Vault", programs("vault"), GET_CONDA),
    "slapd": Need(
        "sign-in with LDAP",
        programs("slapd", "slapadd"),
        f"{GET} as root",
        tiers=(CORE, FAST, SYSTEM),
    ),
    "samba": Need(
        "sign-in with Active Directory",
        lambda: programs("samba", "samba-tool")() or _why_no_machines(),
        "run `make clients-all` as root",
    ),
    "keycloak": Need(
        "sign-in with Keycloak",
        programs("kc.sh", "java"),
        "unpack Keycloak 26, and add its bin directory to PATH",
    ),
    "arm64": Need(
        "clusters of mixed architectures",
        lambda: "" if ARM64_BIN.with_name("stamp").exists() else "the emulator is not installed",
        "run `make arm64` (needs Debian 12)",
    ),
    "wine": Need(
        "the test kit on Windows",
        lambda: programs("wine")() or ("" if WINE_STAMP.exists() else "Python is not installed"),
        "run `make wine` as root (needs Debian 12 and micromamba)",
    ),
    "helm": Need("the Helm chart", programs("helm"), GET_CONDA),
    "kube-apiserver": Need(
        "the Helm chart on a Kubernetes API server",
        programs("kube-apiserver", "kubectl"),
        GET_CONDA,
    ),
    "compose": Need("the Compose files", programs("docker-compose"), GET_CONDA),
    "traefik": Need("the Traefik configuration", programs("traefik"), GET_CONDA),
    "nginx": Need("the nginx configuration", programs("nginx"), f"{GET} as root"),
    "caddy": Need("the Caddy configuration", programs("caddy"), f"{GET} as root"),
    "haproxy": Need("the HAProxy configuration", programs("haproxy"), f"{GET} as root"),
    "prometheus": Need(
        "the alert rules and the dashboard", programs("prometheus", "promtool"), f"{GET} as root"
    ),
    "containers": Need(
        "the container image and the Debian package", _why_no_containers, f"{GET} as root"
    ),
}
OPTIONAL_IN_CI = {
    "more-clients": "more environments with large packages",
    "iceberg-java": "only an extended test uses it",
    "trino": "only an extended test uses it",
    "keycloak": "only an extended test uses it",
    "arm64": "only an extended test uses it",
    "samba": "only an extended test uses it",
    "earlier-minios": "only extended tests use them",
    "litestream": "takes many minutes to compile",
    "opentofu": "its AWS provider takes 1.3 GB",
}
"""The only prerequisites that CI may lack, each with the reason. The scheduled run installs them with `make clients-all`."""


@cache
def why_not(name: str) -> str:
    """Return what goes untested, the cause and the remedy, or an empty string if the prerequisite is met."""
    need = NEEDS[name]
    cause = need.why_not()
    return f"{need.untested}: {cause}; {need.remedy}" if cause else ""


def require(name: str) -> None:
    """Skip the test if a prerequisite is missing."""
    import pytest

    if current_tier not in NEEDS[name].tiers:
        pytest.fail(f"`make {current_tier}` must not need {name}: add @pytest.mark.system")
    if cause := why_not(name):
        pytest.skip(SKIPPED + cause)


def is_allowed_in_ci(skip_reason: str) -> bool:
    """Return whether a test was skipped for a prerequisite that CI may lack."""
    return is_for_other_platform(skip_reason) or _is_among(OPTIONAL_IN_CI, skip_reason)


def is_for_other_platform(skip_reason: str) -> bool:
    """Return whether a test was skipped for a feature that this operating system lacks."""
    return _is_among((name for name in NEEDS if NEEDS[name].is_platform_feature), skip_reason)


def _is_among(names: Iterable[str], skip_reason: str) -> bool:
    return any(f"{SKIPPED}{NEEDS[name].untested}: " in skip_reason for name in names)


def check() -> None:
    """Exit with the list of missing prerequisites, unless this machine has all that CI requires."""
    required = [name for name in NEEDS if name not in OPTIONAL_IN_CI]
    if missing := [f"\n    {cause}" for name in required if (cause := why_not(name))]:
        sys.exit(f"needs: CI requires prerequisites that this machine lacks:{''.join(missing)}")
    print(f"needs: all {len(required)} prerequisites that CI requires are present")


def closing_lines(reasons: Iterable[str]) -> list[str]:
    """Return one line per missing prerequisite, with the number of skipped tests."""
    causes = Counter(reason.partition(SKIPPED)[2] for reason in reasons if SKIPPED in reason)
    return [f"{cause} ({count} tests)" for cause, count in sorted(causes.items())]


def announce(tier: str) -> None:
    """Print the tier's duration and what it will skip. Prerequisites that make fetches count as present."""
    print(
        f"make {tier}: about {MINUTES[tier]} minutes on two cores; needs {INSTALLED_MB[tier]} MB of packages in this directory"
    )
    missing = [
        cause
        for name, need in NEEDS.items()
        if tier in need.tiers
        and not shutil.which(need.fetched_with or "-")
        and (cause := why_not(name))
    ]
    if missing:
        print(f"make {tier}: this machine lacks some prerequisites. These will not be tested:")
        print("".join(f"    {cause}\n" for cause in missing), end="")


if __name__ == "__main__":
    if sys.argv[1:] == ["--check"]:
        check()
    elif sys.argv[1:] == ["--other-tiers"]:
        print("make test: passed. The other targets add:")
        print("\n".join(f"    make {name:<15}{adds}" for name, adds in OTHER_TIERS.items()))
    else:
        for chosen in sys.argv[1:] or MINUTES:
            announce(chosen)
