"""docs/tutorial.md, run as printed: the Debian package on two Debian 13 systems that boot systemd.

No word of a command or a file is replaced. Instead, the test provides what the page names:

- The server and the spare machine are containers on an isolated network. Their image already has Debian's packages from the
  page's `apt install`, and no package sources, so that command installs only objstore.
- The six drives are loop devices under the page's device names. A container has no udev, so the test creates the links in
  `/dev/disk/by-label`. systemd ignores the drives in a container's `/etc/fstab`, so the test does not reboot.
- `offsite.example.com` is another objstore server, and `smtp.example.com` is `mail_server.py`. Both have a certificate from a
  test CA that the systems trust, and accept the page's `YOUR_...` placeholders as their secrets.
- The test does not wait for the clock. `cron -N` runs the jobs of the current minute, in a time zone where that is a multiple
  of 5. The time in the record of the last backup is set back by 31 hours. The timer starts a backup because its own record says
  that it has missed a night.
"""

from __future__ import annotations

import quopri
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.deploy.booted_debian import BootedDebian, empty_drive, system_image
from tests.deploy.containers import RELEASE, ROOT, Network, built_package, run
from tests.kit import manual
from tests.kit.clients.certificates import make_certificates
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system(long=True)

PAGE = (ROOT / "docs/tutorial.md").read_text(encoding="utf-8")
FENCES = re.compile(r"^ *```(.+)$", re.MULTILINE)
DRIVES = ("/dev/sdb", "/dev/sdc", "/dev/sdd", "/dev/sde", "/dev/nvme0n1", "/dev/sdf")
SERVICES = ("offsite.example.com", "smtp.example.com")
HOSTS = {"server": 1, "spare": 2}
"""Their numbers on the network. Host 0 has the services."""
DENIED = "aws s3 mb s3://other"
HEALTH_CHECK = "objstore-health && echo OK"
UDEV = f"""
    mkdir -p /dev/disk/by-label
    for drive in {" ".join(DRIVES)}; do
        if label=$(blkid --probe --match-tag LABEL --output value $drive); then ln -sf $drive /dev/disk/by-label/$label; fi
    done
"""
# EXT4_IOC_SHUTDOWN: every call on the filesystem then fails with EIO, as on a dead disk.
FAIL_DRIVE = """python3 -c 'import fcntl, os; fcntl.ioctl(os.open("/mnt/b", os.O_RDONLY), 0x8004587D, bytes([2, 0, 0, 0]))'"""
RUN_CRON = "TZ=UTC+0:0$(($(date +%-M) % 5)) cron -N"
MISS_A_NIGHT = """
    systemctl stop objstore-backup.timer &&
    touch --date '2 days ago' /var/lib/systemd/timers/stamp-objstore-backup.timer &&
    systemctl start objstore-backup.timer
"""
AGE_BACKUP = """sudo -u objstore /usr/lib/objstore/bin/python -I -c '
from pathlib import Path
from objstore.drive_management.last_backup import decode_record, encode_time
from objstore.storage.layout import LAST_BACKUP_NAME
for record in Path("/mnt").glob(f"*/{LAST_BACKUP_NAME}"):
    record.write_bytes(encode_time(decode_record(record.read_bytes()).finished - 31 * 3_600_000))
'"""


class Reader(ExitStack):
    """The machines and services of the tutorial, and a reader who follows it."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.machines: dict[str, BootedDebian] = {}
        self.commands_run = self.blocks_used = 0

    def prepare(self) -> None:
        self.package = built_package(self.folder / "dist", RELEASE)
        names = " ".join(re.findall(r"apt install --yes \S+\.deb (.+)", PAGE)).split()
        depends = run("dpkg-deb", "--field", self.package, "Depends").stdout.strip()
        self.image = system_image([*sorted(set(names)), depends])
        self.network = self.enter_context(Network(hosts=3))
        self.tls = make_certificates(self.folder, names=SERVICES)
        mail = [Path(__file__).with_name("mail_server.py"), self.network.address(), self.tls.cert]
        mail += [self.tls.key, "objstore@example.com", "YOUR_MAIL_PASSWORD", self.folder / "mail"]
        self._start_service(sys.executable, *mail)
        self.offsite = self._start_service(
            "env",
            "OBJSTORE_ROOT_ACCESS_KEY=YOUR_OFFSITE_ACCESS_KEY",
            "OBJSTORE_ROOT_SECRET_KEY=YOUR_OFFSITE_SECRET_KEY",
            *(Path(sys.executable).with_name("objstore-node"), "serve", self.folder / "offsite"),
            *("--address", f"{self.network.address()}:443", "--workers", "1"),
            *("--tls-cert", self.tls.cert, "--tls-key", self.tls.key),
        )
        drives = [f"--device={self.enter_context(empty_drive(self.folder))}:{to}" for to in DRIVES]
        self.server = self.boot("server", *drives)

    def _start_service(self, *command: object) -> subprocess.Popen:
        words = ["setpriv", "--pdeathsig", "KILL", *self.network.enter(), *map(str, command)]
        process = self.enter_context(subprocess.Popen(words, stdin=subprocess.PIPE))
        self.callback(process.terminate)
        return process

    def boot(self, name: str, *options: str) -> BootedDebian:
        options += (
            *self.network.options(HOSTS[name]),
            f"--hostname={name}",
            f"--add-host={name}:127.0.1.1",
            f"--add-host=s3.example.com:{self.network.address(HOSTS['server'])}",
            *(f"--add-host={service}:{self.network.address()}" for service in SERVICES),
            f"--volume={self.package.parent}:/media/package:ro",
            f"--volume={self.tls.authority}:/media/authority.pem:ro",
            "--env=AWS_EC2_METADATA_DISABLED=true",
        )
        machine = self.machines[name] = self.enter_context(BootedDebian(self.image, options))
        machine.check("cp /media/package/*.deb /tmp")
        machine.check("cat /media/authority.pem >> /etc/ssl/certs/ca-certificates.crt")
        return machine

    def follow(self, text: str) -> None:
        """Run the commands of a part of the page, save its files on the server, and wait for its emails."""
        infos = FENCES.findall(text)
        contents = {info: iter(manual.blocks(text, info)) for info in infos}
        for info in infos:
            block, title = next(contents[info]), info.partition(" title=")[2].strip('"')
            if info == "console":
                for step in manual.steps(block):
                    self._run(step)
            elif title == "Email":
                self.expect_email(*filter(None, block.splitlines()))
            else:
                assert f"`{title}`" in text, f"the text names no file for the block `{info}`"
                redirection = ">>" if title == "/etc/fstab" else ">"
                self.server.check(f"printf %s {shlex.quote(block)} {redirection} {title}")
            self.blocks_used += 1

    def _run(self, step: manual.Step) -> None:
        machine = self.machines.get(step.host) or self.boot(step.host)
        if step.command == DENIED:
            code, output = machine.run(step.command)
            assert code != 0
        elif step.command == HEALTH_CHECK:
            output = self.wait_until_healthy()
        else:
            output = machine.check(step.command)
        print(f"{step.host}$ {step.command}\n{output}", end="")  # noqa: T201 - explains a later failure
        step.verify(output)
        if step.command.startswith("mkfs"):
            machine.check(UDEV)
        self.commands_run += 1

    def wait_until_healthy(self) -> str:
        return wait_until(
            lambda: self.server.run(HEALTH_CHECK)[1],
            self.server.journal,
            accept="OK\n".__eq__,
            every_s=1,
        )

    def expect_email(self, *lines: str) -> None:
        """Run the cron jobs until a new email to the operators has these lines."""
        inbox = self.folder / "mail"
        earlier = set(inbox.glob("*.txt"))
        expected = manual.Step("server", "cron", ["RCPT TO:<ops@example.com>", *lines])

        def newest_email() -> str:
            self.server.check(RUN_CRON)
            files = sorted(set(inbox.glob("*.txt")) - earlier)
            return quopri.decodestring(files[-1].read_bytes()).decode() if files else ""

        email = wait_until(
            newest_email,
            self.server.journal,
            timeout_s=120,
            accept=lambda text: not expected.missing_from(text),
            every_s=4,
        )
        print(email)  # noqa: T201 - explains a later failure


def test_the_tutorial_leads_to_a_store_that_alerts_and_can_be_restored(tmp_path) -> None:
    require("containers")
    require("drives")
    with Reader(tmp_path) as reader:
        reader.prepare()
        server = reader.server
        for text in manual.sections("tutorial.md").values():
            reader.follow(text)
        assert reader.blocks_used * 2 == PAGE.count("```")
        assert reader.commands_run == len(re.findall(r"^ *\w*\$ ", PAGE, re.MULTILINE))
        # Part 8 has read the object with the application's key. The page must keep showing that.
        checksum = server.check("sha256sum < numbers.txt").strip()
        assert checksum in manual.sections("tutorial.md")["8. Rehearse a restore"]
        server.check("curl -fsS --cacert /etc/objstore/chain.pem https://s3.example.com:9001/")

        # The upload to the other site fails, and a night passes. The backup on the local disk alone must not count.
        # After the repair, the timer's next backup ends the alert.
        server.check(AGE_BACKUP)
        server.check("cp -p /etc/objstore/backup.env ~")
        server.check("echo RESTIC_PASSWORD=wrong >> /etc/objstore/backup.env")
        assert server.run("systemctl start objstore-backup")[0] != 0
        reader.expect_email("objstore is not healthy:", "overdue", "Health: degraded")
        server.check("cp -p ~/backup.env /etc/objstore")
        server.check(MISS_A_NIGHT)
        reader.wait_until_healthy()

        # A disk dies while it is mounted. The service must also start without it.
        server.check(FAIL_DRIVE)
        reader.expect_email("objstore is not healthy:", "/mnt/b OFFLINE", "Health: degraded")
        server.check("systemctl restart objstore")
        server.check("aws s3 cp s3://uploads/numbers.txt - | cmp - numbers.txt")
