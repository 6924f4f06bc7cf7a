"""A cluster that is operated with the commands printed in docs/cluster.md, docs/recovery.md and docs/growing.md.

Each command of a `console` block runs in bash, on the node that its prompt names. Only addresses and paths are replaced. It must
print the output that the block shows, and exit with 0 unless it has a comment such as `# exits with 1`. A command with the
comment `# repeat until ...` runs until it prints that output.

This module stands in for four programs of the host: `systemctl`, `scp`, `chown` and `apt`.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections import defaultdict
from collections.abc import Sequence
from itertools import groupby, product
from pathlib import Path
from typing import Any, Final

from objstore.testing.program import inherited_environment
from tests.kit.clients.processes import ONE_PROCESS
from tests.kit.machines.etcd_process import ONE_THREAD, find_etcd
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.hosts import Hosts, Loopback
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster
from tests.kit.manual import Step, blocks, sections, steps
from tests.kit.waiting import wait_until

__all__ = ["DocumentedCluster", "procedures"]

_PAGES: Final = ("cluster.md", "recovery.md", "growing.md")
_EXIT_CODE: Final = re.compile(r"# exits with (\d)$")
_COMMAND_S: Final = float(os.environ.get("OBJSTORE_COMMAND_SECONDS", "400"))
_RELEASE_PROGRAM: Final = (sys.executable, "-Pc", "from objstore.server.entry import main; main()")
_FOUNDERS: Final = 3


def procedures() -> dict[str, list[list[Step]]]:
    """Return the `console` blocks of each section that has any."""
    found: dict[str, list[list[Step]]] = {}
    for page in _PAGES:
        for title, text in sections(page).items():
            if printed := blocks(text, "console"):
                assert title not in found, f"two procedures have the title {title}"
                found[title] = [steps(block) for block in printed]
    return found


class DocumentedCluster(MixedCluster):
    """The founders and a spare host, none of them started. `node1` in the manual is number 0.

    Every node is a new process with default constants.
    """

    def __init__(
        self,
        places: Hosts | Loopback,
        folder: Path,
        directories: Sequence[Path] = (),
        *,
        founders: int = _FOUNDERS,
    ) -> None:
        """`directories` are divided evenly among the hosts. Further founders follow `node4`, which stays the spare host."""
        super().__init__(folder, nodes=_FOUNDERS)
        hosts = range(founders + 1)
        self.nodes = [number for number in hosts if number != _FOUNDERS]
        self.places = places
        self.secret = self._etc(0) / "objstore.key"
        self.environment: dict[int, dict[str, str]] = defaultdict(dict)
        """Additional variables of each node, from its next start on."""
        self.tuned: dict[str, Any] = {}
        """The overrides for `ask`, if a test has given the nodes other constants."""
        self.release: dict[int, Path] = {}
        """The nodes that run an older release, and its code."""
        self.etcd_package = find_etcd()
        """The executable that new nodes have, and that `apt install` installs."""
        self.covered: set[str] = set()
        self._directories = directories or [folder / f"node-{n}" for n in hosts]
        self._drives = len(self._directories) // len(hosts)
        for number in hosts:
            self.install(number)

    def directory(self, number: int) -> Path:
        return self.directories(number)[0]

    def directories(self, node: int) -> list[Path]:
        return list(self._directories[node * self._drives : (node + 1) * self._drives])

    def install(self, number: int, *, is_standalone: bool = False) -> None:
        """Write the settings file of the manual, with the address of this node. A standalone server lacks the cluster's lines."""
        (printed,) = blocks(sections("cluster.md")["Start a cluster"], "toml")
        settings = printed.replace('address = "10.0.0.1:', f'address = "10.0.0.{number + 1}:')
        lists = {
            "join": [f"10.0.0.{node + 1}" for node in self.nodes],
            "dirs": [*map(str, self.directories(number))],
        }
        for name, values in lists.items():
            settings = re.sub(rf"(?m)^{name} = .*", f"{name} = {json.dumps(values)}", settings)
        if is_standalone:
            settings = re.sub(r"(?m)^(peer_address|join|cluster_secret_file) = .*", "", settings)
        for directory in (self._etc(number), *self.directories(number)):
            directory.mkdir(exist_ok=True)
        (self._etc(number) / "objstore.toml").write_text(self._localize(settings, number))
        self.install_etcd(number)

    def install_etcd(self, number: int) -> None:
        """Replace a node's etcd executable with `etcd_package`, also while the node runs."""
        if self.etcd_package is not None:
            link = self._etc(number) / "etcd.new"
            link.symlink_to(self.etcd_package)
            link.replace(link.with_name("etcd"))

    def url(self, node: int) -> str:
        return f"http://{self._settings(node)['address']}"

    def console_url(self, node: int) -> str:
        return f"http://{self._environment(node)['OBJSTORE_CONSOLE_ADDRESS']}"

    def peer_address(self, node: int) -> str:
        return str(self._settings(node)["peer_address"])

    def _settings(self, number: int) -> dict[str, Any]:
        return tomllib.loads((self._etc(number) / "objstore.toml").read_text())

    def start(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        """Start a node with its settings file, as its service does. An entry in `release` overrides `code`."""
        code = self.release.get(node, code)
        program = ("objstore-node",) if code == CURRENT else _RELEASE_PROGRAM
        environment = self._environment(node) | self.environment[node]
        if code != CURRENT:
            environment["PYTHONPATH"] = str(code)
        self.processes[node] = self._spawn(node, [*program, "serve", *options], environment)

    def bootstrap(self) -> None:
        """Start the cluster as the manual does, or in the same way if it has more founders than that of the manual."""
        if len(self.nodes) == _FOUNDERS:
            self.follow("Start a cluster")
            return
        self._run(0, Step("node1", "objstore-node cluster secret > /etc/objstore.key"))
        for node in self.nodes[1:]:
            shutil.copy2(self.secret, self._etc(node))
        self.start_all()
        settled = self.ask("wait", "--timeout", f"{_COMMAND_S}")
        assert settled.returncode == 0, settled.stdout + settled.stderr

    def _prefix(self, node: int) -> Sequence[str]:
        return self.places.prefix(node)

    def ask(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run an `objstore-node cluster` command on the longest-running node: a restarted one may not listen yet."""
        environment = self._environment(next(iter(self.processes)))
        return run_program(["cluster", *words], environment, tuned=self.tuned)

    def follow(self, title: str, nodes: Sequence[int] = ()) -> str:
        """Run the procedure of a section, and return its output.

        The consecutive `each$` commands of a block run on `nodes`, or on all founders, one node after another.
        """
        output = ""
        for block in procedures()[title]:
            for host, group in groupby(block, lambda step: step.host):
                numbers = (nodes or self.nodes) if host == "each" else [int(host[-1]) - 1]
                for number, step in product(numbers, group):
                    output += self._execute(number, step)
        self.covered.add(title)
        return output

    def shell(self, number: int, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command line with the environment of a node."""
        words = [
            "timeout",
            "--foreground",
            f"{_COMMAND_S}",
            "bash",
            "-c",
            self._localize(command, number),
        ]
        return subprocess.run(
            words,
            env=self._environment(number),
            stdin=subprocess.DEVNULL,  # On a terminal, an irreversible command would ask.
            capture_output=True,
            text=True,
            check=False,
        )

    def wipe(self, number: int, drives: Sequence[int] = ()) -> None:
        """Empty the data directories of a stopped node: those with the indexes in `drives`, or all."""
        own = self.directories(number)
        directories = [own[index] for index in drives] or own
        for entry in [entry for one in directories for entry in one.iterdir()]:
            (shutil.rmtree if entry.is_dir() else Path.unlink)(entry)

    def _execute(self, number: int, step: Step) -> str:
        match step.command.split():
            case ["systemctl", "disable", "--now", "etcd"] | ["chown", *_]:
                pass  # There is no such service here, and all nodes run as the current user.
            case ["systemctl", verb, *flags, "objstore"]:
                self._systemctl(number, verb, waits=flags != ["--no-block"])
            case ["scp", "-p", source, target]:
                host, _, path = target.partition(":")
                receiver = int(host.rpartition(".")[2]) - 1
                shutil.copy2(self._localize(source, number), self._localize(path, receiver))
            case ["apt", "install", "./objstore_*.deb"]:
                self.release.pop(number, None)
                self._systemctl(number, "restart", waits=True)  # The package does this.
            case ["apt", "install", *_, package] if package.startswith("etcd-server"):
                self.install_etcd(number)
            case _:
                return self._run(number, step)
        return ""

    def _run(self, number: int, step: Step) -> str:
        """Run a command, compare its exit code and output with the manual, and return its standard output."""
        shown = Step(step.host, step.command, [self._localize(one, number) for one in step.output])
        if "# repeat until" in step.command:
            return wait_until(
                lambda: self.shell(number, step.command),
                self.log_tails,
                accept=lambda done: not shown.missing_from(done.stderr + done.stdout),
                every_s=1,
            ).stdout
        done = self.shell(number, step.command)
        comment = _EXIT_CODE.search(step.command)
        assert done.returncode == (int(comment[1]) if comment else 0), self._describe(done)
        shown.verify(done.stderr + done.stdout)
        return done.stdout

    def _systemctl(self, number: int, verb: str, *, waits: bool) -> None:
        """Like systemd, do not stop a stopped service, or start a running one."""
        if verb in {"stop", "restart"} and number in self.processes:
            self.stop(number)
        if verb in {"start", "restart"}:
            if number not in self.processes:
                self.start(number)
            if waits:
                self.wait_ready(number)

    def _describe(self, done: subprocess.CompletedProcess[str]) -> str:
        return f"{done.args[-1]}: exit {done.returncode}\n{done.stdout}\n{done.stderr}\n{self.log_tails()}"

    def _etc(self, number: int) -> Path:
        return self.folder / f"etc-{number + 1}"

    def _localize(self, text: str, number: int) -> str:
        paths = {
            "/etc/objstore/": f"{self._etc(number)}/",
            "/etc/": f"{self._etc(number)}/",
            "/mnt/a": str(self.directory(number)),
            "/mnt/backup": str(self.folder / "backup"),
        }
        text = re.sub("|".join(paths), lambda found: paths[found[0]], text)
        return re.sub(r"10\.0\.0\.(\d)", lambda found: self.places.address(int(found[1]) - 1), text)

    def _environment(self, number: int) -> dict[str, str]:
        programs = [self._etc(number), Path(sys.executable).parent]
        own = {
            "PATH": os.pathsep.join([*map(str, programs), os.environ.get("PATH", "")]),
            "OBJSTORE_CONFIG": str(self._etc(number) / "objstore.toml"),
            "OBJSTORE_CONSOLE_ADDRESS": f"{self.places.address(number)}:9001",
            "OBJSTORE_ROOT_ACCESS_KEY": ROOT_KEYS[0],
            "OBJSTORE_ROOT_SECRET_KEY": ROOT_KEYS[1],
        }
        return inherited_environment() | ONE_PROCESS | ONE_THREAD | own
