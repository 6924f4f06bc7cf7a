"""Debian systems that boot systemd in a container, with loop devices as their drives.

A system has its own root filesystem, mounts, network, processes and cgroup. Its `/sys` and `/proc/sys` are read-only, and it can
open no block device but its own drives.
"""

from __future__ import annotations

import hashlib
import subprocess
import tempfile
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.deploy.containers import Containers, base_archive, environment, podman, run, wait_until

HOME = "/root"
"""The directory in which the shell starts."""
_STANDARD = ("systemd", "systemd-sysv", "dbus", "e2fsprogs")
"""What Debian's installer adds to the minimal root filesystem, as far as the tests need it."""
_CONTAINERFILE = """\
FROM {base}
RUN apt-get -qq update \\
    && DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Options::=--force-unsafe-io \\
        satisfy --no-install-recommends '{needs}' \\
    && apt-get clean && rm -rf /var/lib/apt/lists/* /etc/apt/sources.list /etc/apt/sources.list.d/* \\
    && systemctl mask console-getty.service getty.target
"""
# systemd needs a writable cgroup v2, which Podman does not provide on a host with hybrid cgroups. Only the host's root cgroup
# lacks `cgroup.type`, and systemd must never manage that one. Outside a container, systemd itself makes the mounts shared.
_BOOT = """
    umount --recursive /sys/fs/cgroup
    mount --types cgroup2 none /sys/fs/cgroup
    test -e /sys/fs/cgroup/cgroup.type
    mount --make-rshared /
    exec /sbin/init
"""
_OPTIONS = (
    "--systemd=false",
    "--cgroupns=private",
    "--cap-add=SYS_ADMIN,MKNOD",
    "--tmpfs=/run",
    "--tmpfs=/run/lock",
    "--env=container=podman",
)
_DRIVE_BYTES = 2 << 30


def system_image(packages: Sequence[str]) -> str:
    """Return the name of an image that has these Debian packages, and no package sources. The first call downloads them."""
    archive, needs = base_archive(), ", ".join([*_STANDARD, *packages])
    digest = hashlib.sha256(f"{archive}{_CONTAINERFILE}{needs}".encode()).hexdigest()[:12]
    name, base = f"localhost/objstore-system:{digest}", f"localhost/objstore-system-base:{digest}"
    if podman("image", "exists", name, check=False).returncode:
        podman("import", archive, base)
        with tempfile.TemporaryDirectory() as context:
            Path(context, "Containerfile").write_text(_CONTAINERFILE.format(base=base, needs=needs))
            run("podman", "build", "--network=host", "--tag", name, context, timeout_s=900)
    return name


@contextmanager
def empty_drive(folder: Path) -> Iterator[str]:
    """Yield a new loop device. The kernel detaches it when its last user closes it, also if the test is killed."""
    with tempfile.NamedTemporaryFile(dir=folder) as image:
        image.truncate(_DRIVE_BYTES)
        device = run("losetup", "--find", "--show", image.name).stdout.strip()
    with open(device, "rb"):
        run("losetup", "--detach", device)
        yield device


class BootedDebian(ExitStack):
    """A booted system with one root shell, which keeps its variables between commands."""

    def __init__(self, image: str, options: Sequence[object]) -> None:
        super().__init__()
        self._image, self._options = image, options

    def __enter__(self):
        with ExitStack() as stack:
            containers = stack.enter_context(Containers())
            options = [*_OPTIONS, *self._options]
            self._name = containers.start(self._image, "sh", "-ec", _BOOT, options=options)
            wait_until(self._name, self._has_booted)
            self._shell = subprocess.Popen(
                ["podman", "exec", "--interactive", f"--workdir={HOME}", self._name, "bash"],
                env=environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            stack.enter_context(self._shell)
            stack.callback(self._shell.kill)
            self.check("set -o pipefail; umask 022")
            self.push(stack.pop_all())
        return self

    def _has_booted(self) -> bool:
        state = podman("exec", self._name, "systemctl", "is-system-running", check=False)
        return state.stdout.strip() in {"running", "degraded"}

    def run(self, command: str) -> tuple[int, str]:
        """Return the exit code and the output of a command."""
        end, lines = uuid.uuid4().hex, []
        self._shell.stdin.write(f"{{ {command}\n}} < /dev/null; echo {end} $?\n")
        self._shell.stdin.flush()
        for line in self._shell.stdout:
            text, found, code = line.partition(end)
            lines.append(text)
            if found:
                return int(code), "".join(lines)
        raise AssertionError(f"the shell ended in `{command}`:\n{''.join(lines)}")

    def check(self, command: str) -> str:
        """Return the output of a command that must succeed."""
        code, output = self.run(command)
        assert code == 0, f"`{command}` exited with {code}:\n{output}\n{self.journal()}"
        return output

    def journal(self) -> str:
        return self.run("journalctl --no-pager --lines 60")[1]
