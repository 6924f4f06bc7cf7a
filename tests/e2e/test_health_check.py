"""The manual's health check for cron, run as printed against real servers. Only the address is replaced."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit.machines.coded_cluster import CodedCluster
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import CURRENT, http_get, node_environment
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

_SECTION = (CURRENT / "docs" / "monitoring.md").read_text().split("## A health check for cron")[1]
ADD_USER, SCRIPT = re.findall(r"```sh\n(.*?)```", _SECTION.split("\n## ")[0], re.DOTALL)


class Monitored(CodedCluster):
    """A store, and a home directory that has only the keys of the user `monitor`."""

    def shell(self, text, environment, *, is_forked=False):
        program = command_proxy() if is_forked else Path(sys.executable)
        path = f"{program.parent}{os.pathsep}{os.environ['PATH']}"
        return subprocess.run(
            ["/bin/sh", "-c", text.replace("http://127.0.0.1:9000", self.url(0))],
            env=environment | {"PATH": path, "HOME": str(self.folder)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )

    def add_user(self):
        done = self.shell(f"{ADD_USER.strip()} --json", node_environment(CURRENT))
        keys = json.loads(done.stdout)
        (self.folder / ".aws").mkdir()
        (self.folder / ".aws" / "credentials").write_text(
            f"[monitor]\naws_access_key_id = {keys['access_key']}\naws_secret_access_key = {keys['secret_key']}\n"
        )

    def check(self, *, is_forked=False):
        done = self.shell(SCRIPT, {}, is_forked=is_forked)
        return done.returncode, done.stdout + done.stderr

    def alarm(self, text):
        """Wait until the check prints this text. It must then fail, without a traceback."""
        code, output = wait_until(
            lambda: self.check(is_forked=True),
            self.log_tails,
            accept=lambda done: text in done[1],
            every_s=1,
        )
        assert (code, "Traceback" in output) == (1, False)

    def metric(self):
        page = http_get(f"{self.url(0)}/_/metrics").decode()
        return re.findall(r'objstore_health\{state="(\w+)"\} 1', page)

    @contextmanager
    def frozen(self, node):
        os.killpg(self.processes[node].pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self.processes[node].pid, signal.SIGCONT)


@pytest.mark.system(long=True)
def test_the_check_passes_only_for_a_healthy_server():
    with quick_directory() as folder, Monitored(folder, nodes=1, tuned=SMALL) as store:
        store.revive(0)
        store.add_user()
        assert store.check() == (0, "")
        assert store.metric() == ["healthy"]

        with store.frozen(0):
            store.alarm("timed out")

        first, *others = store.directories(0)
        first.rename(folder / "away")
        store.alarm("Health: degraded")
        assert store.metric() == ["degraded"]

        store.kill(0)
        store.alarm("cannot connect")
        data = [word for path in others for word in ("--data", str(path))]
        environment = node_environment(CURRENT) | {"OBJSTORE_ADDRESS": store.url(0)[7:]}
        done = store.shell(f"objstore-node status --json {' '.join(data)}", environment)
        document = json.loads(done.stdout)
        assert (done.returncode, document["state"], document["health"]) == (1, "stopped", "failing")


def test_a_user_without_the_cluster_secret_gets_the_report_of_all_nodes():
    with quick_directory() as folder, Monitored(folder, nodes=3, drives=1, tuned=SMALL) as store:
        store.bootstrap(3)
        store.add_user()
        wait_until(store.check, store.log_tails, accept=lambda done: done == (0, ""))
        command = "objstore-node cluster status --url http://127.0.0.1:9000 --profile monitor"
        done = store.shell(f"{command} --strict --json", {})
        document = json.loads(done.stdout)
        assert (done.returncode, len(document["nodes"]), document["problems"]) == (0, 3, [])
        assert document.keys() == json.loads(store.ask("status", "--json").stdout).keys()

        pid = store.processes[1].pid
        (etcd,) = map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
        os.kill(etcd, signal.SIGSTOP)
        try:
            store.alarm("its etcd member runs but does not respond")
            assert "Any one machine" not in store.ask("status").stdout
        finally:
            os.kill(etcd, signal.SIGCONT)

        # This also holds before the other nodes have noticed the silence.
        with store.frozen(2):
            assert store.admin(0, "health?is_brief=true")["health"] not in {"healthy", "healing"}
        store.kill(2)
        store.alarm(f"no response from {store.peer_address(2)}")
        assert store.shell(command, {}).returncode == 1
