#!/usr/bin/env python3
"""Runs the two commands of the README on fresh machines: Debian with the packages that the README names, and nothing else.

    python3 tools/fresh_machines.py                                     `make run` on every release, as an ordinary user
    python3 tools/fresh_machines.py --release 13 --user root run test   also `make test`

A machine is a folder that mmdebstrap fills. bubblewrap starts commands in it with processes, mounts and a loopback of their own:
port 9000 is free, and all of that is gone when the command is, however it ends. The package index and the network of this machine
are there while things are fetched; then the README's command runs with the loopback alone.

The checkout in it is a clone of the last commit here. The folder is removed at the end. What mmdebstrap made stays in
`$XDG_CACHE_HOME/objstore-fresh/` (or `~/.cache/`) for the next time; remove that to take newer packages.

It needs root, and a Debian whose apt-get has sources. In them the name of the release is replaced.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tools"))
import client_programs  # noqa: E402 - found through the line above, as a script has no package
import package_sources  # noqa: E402 - the same

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "objstore-fresh"
RELEASES = {"12": "bookworm", "13": "trixie"}
TOOLS = {"mmdebstrap": "mmdebstrap", "bubblewrap": "bwrap"}
PACKAGES = re.findall(r"apt install (.+)", (ROOT / "README.md").read_text(encoding="utf-8"))[
    0
].split()
"""What the README tells to install."""
USERS = {"newcomer": (1000, "home/newcomer"), "root": (0, "root")}
"""The number of each user, which is that of its group, too, and its home."""
PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
MADE_WITH = (
    "--mode=root",
    "--variant=minbase",
    f"--include={','.join(PACKAGES)}",
    '--customize-hook=chroot "$1" useradd --create-home --uid 1000 newcomer',
    "--quiet",
)
APT_SETTINGS = ("Acquire::http", "Acquire::https", "Acquire::Check-Valid-Until")
"""Settings of this machine's apt that a machine needs to reach the same sources."""
COMMANDS = {
    "run": (["make", "setup-run"], ["python3", "tools/first_steps.py"]),
    "test": (["make", "setup"], ["make", "test"]),
}
"""For each command of the README: what fetches all that it needs, and what runs it."""


class FreshMachineError(Exception):
    """A machine cannot be made, or a command failed on it; the text says which."""


def main() -> int:
    """Run what the arguments name; return the exit code."""
    parser = argparse.ArgumentParser(description="Run the README's commands on fresh machines.")
    parser.add_argument("--release", choices=RELEASES, help="of Debian; default: each")
    parser.add_argument("--user", choices=USERS, help="default: newcomer", default="newcomer")
    parser.add_argument("commands", nargs="*", metavar="run|test", help="default: run")
    chosen = parser.parse_args()
    commands = chosen.commands or ["run"]
    if not set(commands) <= set(COMMANDS):
        parser.error("the commands are run and test")
    releases = [chosen.release] if chosen.release else list(RELEASES)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("fresh: ended by SIGTERM"))
    try:
        make_tarballs(releases)
        for release in releases:
            try_commands(release, chosen.user, commands)
    except (OSError, FreshMachineError, client_programs.CannotGetError) as error:
        print(f"fresh: {error}", file=sys.stderr, flush=True)
        return 1
    return 0


def try_commands(release: str, user: str, commands: list[str]) -> None:
    """Run commands of the README one after the other on one new machine."""
    with tempfile.TemporaryDirectory(prefix="objstore-fresh-") as name:
        machine = Path(name)
        machine.chmod(0o755)
        _run("tar", "--extract", "--file", str(tarball(release)), "--directory", name)
        number, home = USERS[user]
        clone = machine / home / "objstore"
        _run("git", "clone", "--quiet", "--no-hardlinks", str(ROOT), str(clone))
        _run("chown", "--recursive", f"{number}:{number}", str(clone))
        for command in commands:
            what = f"make {command} as {user} on Debian {release}"
            print(f"fresh: {what}", flush=True)
            begun = time.monotonic()
            for step, is_alone in zip(COMMANDS[command], (False, True), strict=True):
                with started([*inside(machine, user, is_alone=is_alone), *step]) as process:
                    if process.wait() != 0:
                        raise FreshMachineError(f"{what} failed: see above")
            print(f"fresh: {what} is right, after {time.monotonic() - begun:.0f} s", flush=True)


def inside(machine: Path, user: str, *, is_alone: bool) -> list[str]:
    """Return the options that put a command into a machine, and the start of that command, which takes a user's rights."""
    number, home = USERS[user]
    options = ["--bind", str(machine), "/", "--dev", "/dev", "--proc", "/proc"]
    options += ["--perms", "1777", "--tmpfs", "/dev/shm", "--ro-bind", "/sys", "/sys"]
    options += ["--clearenv", "--chdir", f"/{home}/objstore"]
    variables = {"HOME": f"/{home}", "USER": user, "PATH": PATH}
    if is_alone:
        options += ["--unshare-net"]
    else:
        options += ["--ro-bind", "/etc/resolv.conf", "/etc/resolv.conf"]
        settings = index_settings()
        variables |= settings
        for value in settings.values():
            if Path(value).is_absolute():
                options += ["--ro-bind-try", value, value]
    for name, value in variables.items():
        options += ["--setenv", name, value]
    rights = ["--reuid", str(number), "--regid", str(number), "--clear-groups"]
    return [*options, "--", "setpriv", *rights]


def index_settings() -> dict[str, str]:
    """Return how this machine reaches its package index, as the variables that the README tells a user to set."""
    settings = {
        "PIP_" + name.upper().replace("-", "_"): value
        for name, value in package_sources.pip_settings().items()
    }
    more = ("PIP_DEFAULT_TIMEOUT", "SSL_CERT_FILE", "HTTPS_PROXY", "https_proxy")
    return settings | {name: os.environ[name] for name in more if name in os.environ}


@contextmanager
def started(arguments: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Start bubblewrap with processes of its own; nothing of them is left at the end."""
    reader, writer = os.pipe()
    command = ["bwrap", "--unshare-pid", "--unshare-ipc", "--die-with-parent", "--new-session"]
    command += ["--info-fd", str(writer), *arguments]
    with (
        subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[writer]) as process,
        os.fdopen(reader) as told,
    ):
        os.close(writer)
        first = json.loads(told.read() or "{}").get("child-pid")
        try:
            yield process
        finally:
            # The kernel ends all others with the first one, and bubblewrap waits for that.
            if first and process.poll() is None:
                os.kill(first, signal.SIGKILL)


# --- what a machine is made of ---


def tarball(release: str) -> Path:
    """Return the place of a release's machine in the cache."""
    digest = hashlib.sha256(" ".join(MADE_WITH).encode()).hexdigest()[:12]
    return CACHE / f"debian-{release}-{digest}.tar"


def make_tarballs(releases: list[str]) -> None:
    """Make the machines that are not in the cache, side by side: most of the time they wait for packages."""
    if os.geteuid() != 0:
        raise FreshMachineError("machines can only be made by root: use sudo")
    client_programs.install_packages(TOOLS)
    missing = [release for release in releases if not tarball(release).is_file()]
    if not missing:
        return
    print(f"fresh: making Debian {' and '.join(missing)} with {' '.join(PACKAGES)}", flush=True)
    CACHE.mkdir(parents=True, exist_ok=True)
    _run("apt-get", "-qq", "update")
    with tempfile.TemporaryDirectory(dir=CACHE) as folder, ExitStack() as stack:
        # The system is installed in memory, because dpkg syncs thousands of files.
        memory = f"{folder}/memory"
        host = ["--dev-bind", "/", "/", "--proc", "/proc", "--tmpfs", memory]
        host += ["--setenv", "TMPDIR", memory, "--"]
        settings = Path(folder, "apt.conf")
        settings.write_text(_run("apt-config", "dump", "--no-empty", *APT_SETTINGS))
        made = {release: Path(folder, f"{release}.tar") for release in missing}
        processes = []
        for release, file in made.items():
            source = [f"--aptopt={settings}", RELEASES[release], str(file), *sources(release)]
            arguments = [*host, "mmdebstrap", *MADE_WITH, *source]
            processes.append(stack.enter_context(started(arguments)))
        if any([process.wait() for process in processes]):  # noqa: C419 - all of them have to end
            raise FreshMachineError("mmdebstrap failed: see above")
        for release, file in made.items():
            file.rename(tarball(release))


def sources(release: str, *apt_options: str) -> list[str]:
    """Return where packages of a release come from: this machine's sources of Debian, with the name of that release."""
    here = platform.freedesktop_os_release().get("VERSION_CODENAME", "")
    form = "deb $(REPO_URI) $(RELEASE) $(COMPONENT)"
    filters = ["Created-By: Packages", "Origin: Debian"]
    lines = _run("apt-get", *apt_options, "indextargets", "--format", form, *filters).splitlines()
    found = [
        line.replace(f" {here}", f" {RELEASES[release]}") for line in lines if f" {here}" in line
    ]
    if not here or not found:
        raise FreshMachineError("apt-get has no source of Debian here: use a machine with Debian")
    return found


def _run(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise FreshMachineError(f"{' '.join(command[:2])} failed with exit code {done.returncode}")
    return done.stdout


if __name__ == "__main__":
    sys.exit(main())
