"""The idle CPU use of a cluster node, and the longest client wait when a node is killed, frozen, added or retired.

    .venv/bin/python -m benchmarks.control_plane_bench [idle] [kill] [freeze] [resize] [--buckets 2000]

Three real nodes run on loopback, each with a worker process and an etcd member. CPU time is that of all these processes. During a
fault, two clients on each other node write, read and list objects, and one changes a bucket. They do not retry. The benchmark
needs Linux and `etcd` on the PATH.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import signal
import tempfile
import threading
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from hashlib import md5
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import structlog

from objstore.cluster.peers.credentials import etcd_client_context
from objstore.config.cluster_secret import read_secret_file
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.messages import DeleteReply, MembersReply, StatusReply
from objstore.etcd.removal import node_address
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until

PARTS = ("idle", "kill", "freeze", "resize")
NODES, FOURTH = (0, 1, 2), 3
START_S = 20
LEADERS = "objstore_metadata_replicas_leader "
LOAD_BUCKETS = 12
TUNED = {"objstore.metadata.replicas.leaders_and_voters.leader_balance.STEADY_S_MAX": 5.0}
"""A node that has failed several times gets leaders back as soon as a new one does, which shortens the run."""
SIZES = (1000, 1000, 1000, 200_000)


class Cluster(MixedCluster):
    def launch(self, *nodes):
        for node in nodes:
            self.log_path(node).unlink(missing_ok=True)
            seeds = ",".join(map(self.peer_address, NODES))
            self.start(node, CURRENT, ["--join", seeds, "--workers", "2"])
        for node in nodes:
            self.wait_ready(node)

    def raw(self, node):
        return RawClient("127.0.0.1", urlsplit(self.url(node)).port, *ROOT_KEYS)

    def command(self, node, *words):
        done = self.cluster_command(node, *words)
        assert done.returncode == 0, done.stdout + done.stderr

    def create_buckets(self, numbers):
        def create(node):
            with self.raw(node) as client:
                for number in numbers[node :: len(NODES)]:
                    call = RawCall("PUT", f"/bucket-{number}")
                    assert client.send(client.signed(call)).status == 200

        with ThreadPoolExecutor(len(NODES)) as pool:
            list(pool.map(create, NODES))

    def coordinator(self):
        logs = {node: self.log(node) for node in NODES}
        (node,) = (n for n, log in logs.items() if log.rfind("jobs_begin") > log.rfind("jobs_end"))
        return node

    def pids(self, node):
        """Return the main process of a node, its workers and its etcd."""
        pid = self.processes[node].pid
        lists = Path(f"/proc/{pid}/task").glob("*/children")
        return [pid, *(int(child) for each in lists for child in each.read_text().split())]

    def cpu_s(self, node):
        """Return the CPU time so far of the main process, the workers and etcd."""
        times = [0.0, 0.0, 0.0]
        for number, pid in enumerate(self.pids(node)):
            is_etcd = Path(f"/proc/{pid}/comm").read_text().strip() == "etcd"
            clock = (~pid << 3) | 2  # What clock_getcpuclockid(3) returns on Linux.
            times[2 if is_etcd else min(number, 1)] += time.clock_gettime(clock)
        return times

    def signal(self, node, number):
        for pid in self.pids(node):
            os.kill(pid, number)

    async def move_etcd_leader(self, target):
        tls = etcd_client_context(read_secret_file(self.secret))

        def client(node):
            url = node_address(self.peer_address(node)).client_url
            return closing(EtcdClient(EtcdSettings([url], "objstore/", tls=tls)))

        by_id, leader = {}, 0
        for node in NODES:
            with client(node) as etcd:
                members = await etcd.read("/v3/cluster/member/list", {}, MembersReply)
                by_id[members.header.member_id] = node
                leader = (await etcd.read("/v3/maintenance/status", {}, StatusReply)).leader
        if by_id[leader] != target:
            request = {"targetID": str(next(k for k, node in by_id.items() if node == target))}
            with client(by_id[leader]) as etcd:
                await etcd.write("/v3/maintenance/transfer-leadership", request, DeleteReply)

    def wait_for_leaders(self, node):
        """Wait until a node that has returned leads a quarter of the partitions again."""
        wait_until(lambda: self.partitions_led(node) >= 64, "the leaders to move back")

    def partitions_led(self, node):
        with self.raw(node) as client:
            body = client.send(RawCall("GET", "/_/metrics")).body.decode()
        line = next(each for each in body.splitlines() if each.startswith(LEADERS))
        return float(line.split()[-1])


def show_cpu(title, rows, unit):
    for node, row in rows.items():
        parts = "main {:.2f}, worker {:.2f}, etcd {:.2f}".format(*row)
        print(f"{title:48} node {node}: {sum(row):5.2f}{unit} ({parts})", flush=True)


def measure_idle(cluster, title, seconds):
    before = {node: cluster.cpu_s(node) for node in NODES}
    time.sleep(seconds)
    rows = {
        node: [100 * (b - a) / seconds for a, b in zip(start, cluster.cpu_s(node), strict=True)]
        for node, start in before.items()
    }
    show_cpu(f"{title} (node {cluster.coordinator()} coordinates)", rows, "% of a core")


def object_calls(random):
    bucket = f"/bucket-{random.randrange(LOAD_BUCKETS)}"
    path = f"{bucket}/{random.randrange(200)}"
    yield RawCall("PUT", path, body=bytes(random.choice(SIZES)))
    yield RawCall("GET", path)
    if random.random() < 0.2:
        yield RawCall("GET", bucket, query=(("list-type", "2"), ("max-keys", "10")))


def bucket_calls(random):
    """Change a bucket's tags, which is a write to etcd."""
    tag = f"<Tag><Key>k</Key><Value>{random.random()}</Value></Tag>"
    body = f"<Tagging><TagSet>{tag}</TagSet></Tagging>".encode()
    digest = ("content-md5", b64encode(md5(body).digest()).decode())
    yield RawCall("PUT", "/bucket-0", (("tagging", ""),), (digest,), body)


@contextmanager
def clients(cluster, title, nodes):
    """Send requests through some nodes for the length of the block, and print the longest ones."""
    done, statuses = threading.Event(), []

    def run(node, calls):
        longest_s, random = 0.0, Random()
        with cluster.raw(node) as client:
            while not done.wait(0.1):
                for call in calls(random):
                    started, status = time.monotonic(), 0
                    with suppress(OSError):
                        status = client.send(client.signed(call)).status
                    longest_s = max(longest_s, time.monotonic() - started)
                    statuses.append((status, calls.__name__))
        return longest_s

    with ThreadPoolExecutor(2 * len(nodes) + 1) as pool:
        objects = [pool.submit(run, node, object_calls) for node in nodes * 2]
        buckets = pool.submit(run, nodes[0], bucket_calls)
        try:
            time.sleep(0.5)
            yield
        finally:
            done.set()
    failed = [f"{status} in {kind}" for status, kind in statuses if status not in {200, 204}]
    print(
        f"{title:48} longest wait: objects {max(each.result() for each in objects):.2f} s, "
        f"bucket changes {buckets.result():.2f} s; {len(failed)} of {len(statuses)} requests failed",
        *sorted(set(failed)),
        flush=True,
    )


def fault(cluster, verb, *, is_coordinator, is_etcd_leader):
    victim = (cluster.coordinator() + (not is_coordinator)) % len(NODES)
    others = [node for node in NODES if node != victim]
    asyncio.run(cluster.move_etcd_leader(victim if is_etcd_leader else others[0]))
    roles = ["coordinator"] * is_coordinator + ["etcd leader"] * is_etcd_leader
    with clients(cluster, f"{verb} the {' and '.join(roles) or 'node without a role'}", others):
        if verb == "kill":
            cluster.signal(victim, signal.SIGKILL)
            cluster.kill(victim)
        else:
            cluster.signal(victim, signal.SIGSTOP)
        time.sleep(3)
    if verb == "kill":
        cluster.launch(victim)
    else:
        cluster.signal(victim, signal.SIGCONT)
    cluster.wait_for_leaders(victim)


def resize(cluster):
    fourth = cluster.peer_address(FOURTH)
    cluster.command(0, "pace", "100")
    with clients(cluster, "add a node", NODES):
        cluster.launch(FOURTH)
        cluster.command(0, "add", fourth)
        cluster.command(0, "wait")
        time.sleep(3)
    leaving = cluster.coordinator()
    others = [node for node in cluster.processes if node != leaving]
    asyncio.run(cluster.move_etcd_leader(leaving))
    with clients(cluster, "retire the coordinator and etcd leader", others):
        cluster.command(FOURTH, "drain", cluster.peer_address(leaving))
        cluster.command(FOURTH, "wait")
        cluster.stop(leaving)
        cluster.command(FOURTH, "remove", cluster.peer_address(leaving))
        cluster.command(FOURTH, "wait")


def run(cluster, parts, buckets, idle_s):
    started = time.monotonic()
    cluster.launch(*NODES)
    cluster.create_buckets(range(1))
    if "idle" in parts:
        time.sleep(max(0, started + START_S - time.monotonic()))
        show_cpu(f"first {START_S} s", {node: cluster.cpu_s(node) for node in NODES}, " s of CPU")
        measure_idle(cluster, "idle, 1 bucket", idle_s)
    cluster.create_buckets(range(1, LOAD_BUCKETS))
    if "kill" in parts:
        for roles in ((False, False), (True, False), (False, True), (True, True)):
            fault(cluster, "kill", is_coordinator=roles[0], is_etcd_leader=roles[1])
    if "freeze" in parts:
        for has_roles in (False, True):
            fault(cluster, "freeze", is_coordinator=has_roles, is_etcd_leader=has_roles)
    if "idle" in parts and buckets > LOAD_BUCKETS:
        cluster.create_buckets(range(LOAD_BUCKETS, buckets))
        time.sleep(5)
        measure_idle(cluster, f"idle, {buckets} buckets", idle_s)
    if "resize" in parts:
        resize(cluster)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("parts", nargs="*", help=f"any of {', '.join(PARTS)}; all by default")
    parser.add_argument("--buckets", type=int, default=2000)
    parser.add_argument("--idle-seconds", type=float, default=15)
    parser.add_argument("--folder", type=Path, help="keep the data and the logs here")
    options = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(unknown)}")
    with (
        tempfile.TemporaryDirectory() as temporary,
        Cluster(options.folder or Path(temporary), nodes=FOURTH + 1, tuned=TUNED) as cluster,
    ):
        run(cluster, options.parts or PARTS, options.buckets, options.idle_seconds)


if __name__ == "__main__":
    main()
