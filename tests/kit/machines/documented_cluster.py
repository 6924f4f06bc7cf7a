"""A cluster that is operated with the commands printed in docs/cluster.md.

Each `console` block is run line by line in bash, on the node that its prompt names. Only addresses and paths are replaced.
This module stands in for three programs of the host: `systemctl`, `scp` and `apt`.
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
from pathlib import Path
from typing import Any, Final

from objstore.testing.program import inherited_environment
from tests.kit.clients.processes import ONE_PROCESS
from tests.kit.machines.etcd_process import ONE_THREAD, find_etcd
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.hosts import Hosts, Loopback
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster

__all__ = ["DocumentedCluster", "procedures"]

_MANUAL: Final = Path(__file__).resolve().parents[3] / "docs" / "cluster.md"
_COMMAND_S: Final = float(os.environ.get("OBJSTORE_COMMAND_SECONDS", "400"))
_RELEASE_PROGRAM: Final = (sys.executable, "-Pc", "from objstore.server.entry import main; main()")
_FOUNDERS: Final = 3


def procedures() -> dict[str, list[str]]:
    """Return the `console` blocks of each section that has any."""
    _, *parts = re.split(r"^##+ (.*)\n", _MANUAL.read_text(), flags=re.MULTILINE)
    blocks = (re.findall(r"```console\n(.*?)```", text, re.DOTALL) for text in parts[1::2])
    return {title: found for title, found in zip(parts[::2], blocks, strict=True) if found}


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

    def install(self, number: int) -> None:
        """Write the settings file of the manual, with the address of this node."""
        (printed,) = re.findall(r"```toml\n(.*?)```", _MANUAL.read_text(), re.DOTALL)
        settings = printed.replace('address = "10.0.0.1:', f'address = "10.0.0.{number + 1}:')
        lists = {
            "join": [f"10.0.0.{node + 1}" for node in self.nodes],
            "dirs": [*map(str, self.directories(number))],
        }
        for name, values in lists.items():
            settings = re.sub(rf"(?m)^{name} = .*", f"{name} = {json.dumps(values)}", settings)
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
        self._execute(0, "(umask 077 && objstore-node cluster secret > /etc/objstore.key)")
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

    def are_connected(self) -> bool:
        """Return whether the first node reaches all members."""
        output = self.ask("status", "--json").stdout
        return bool(output) and {node["state"] for node in json.loads(output)["nodes"]} <= {
            "self",
            "alive",
        }

    def follow(self, title: str, nodes: Sequence[int] = ()) -> str:
        """Run the procedure of a section, and return its output. An `each$` block runs on `nodes`, or all, one after another."""
        output = ""
        for block in procedures()[title]:
            for each in (nodes or sorted(self.processes)) if block.startswith("each$") else [0]:
                for prompt, _, command in (line.partition("$ ") for line in block.splitlines()):
                    number = each if prompt == "each" else int(prompt.removeprefix("node")) - 1
                    output += self._execute(number, command)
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
            words, env=self._environment(number), capture_output=True, text=True, check=False
        )

    def wipe(self, number: int) -> None:
        """Empty the data directories of a stopped node."""
        for entry in [entry for one in self.directories(number) for entry in one.iterdir()]:
            (shutil.rmtree if entry.is_dir() else Path.unlink)(entry)

    def _execute(self, number: int, command: str) -> str:
        match command.split():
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
                done = self.shell(number, command)
                is_warning = done.returncode == 1 and "MAY BE MISSING" in done.stdout
                assert done.returncode == 0 or is_warning, self._describe(done)
                return done.stdout
        return ""

    def _systemctl(self, number: int, verb: str, *, waits: bool) -> None:
        if verb in {"stop", "restart"}:
            self.stop(number)
        if verb in {"start", "restart"}:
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
