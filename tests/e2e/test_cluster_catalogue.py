"""Three real nodes, one with two processes, and a gateway that share everything: all answer alike, the loss of one costs a pause.

OBJSTORE_CLUSTER_ROUNDS=20 .venv/bin/python -m pytest -s tests/e2e/test_cluster_catalogue.py kills them in turn, so many times.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import signal
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import count
from threading import Condition
from time import monotonic

import anyio
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from click.testing import CliRunner

from objstore.cli.admin.client import AdminClient, _over_http
from objstore.cli.admin.warehouse import warehouse
from objstore.cli.cluster.changes import ask_for_change
from objstore.cli.cluster.check import check_cluster
from objstore.cli.cluster.connection import call_node
from objstore.cluster.peers.secret import new_secret
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret
from objstore.metadata.cluster_catalog.replication_status import (
    REPLICATION_STATUS,
    can_spare,
)
from objstore.model.startup import StartupError
from objstore.node_management.recovery.command import RECOVER_CLUSTER, RecoverCommand
from objstore.service.buckets.policy_warnings import POLICY_WARNINGS
from objstore.storage.layout import read_identity
from objstore.testing.buckets import remove_bucket
from objstore.testing.own_client import OwnClient
from objstore.testing.ports import free_port
from objstore.testing.raw_client import RawCall
from objstore.testing.warehouses import open_catalog
from tests.console.conftest import running_browser, sign_in, watched
from tests.kit.clients.processes import answering_processes, scatter, workers_of
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.log_simulation.linearizability import Operation, is_linearizable
from tests.kit.machines.cluster_slots import cluster_slot
from tests.kit.machines.files import wipe
from tests.kit.machines.layouts import PARTITIONS, SMALL
from tests.kit.machines.tuning import with_timeouts
from tests.kit.machines.warm_server import WarmServer
from tests.kit.s3_twin.arena import Arena, play_examples, quick_directory
from tests.kit.s3_twin.machine import S3Machine
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

ROUNDS = int(os.environ.get("OBJSTORE_CLUSTER_ROUNDS", "1"))
HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4")
DEADLINE_S = 300.0
TUNED = SMALL | {
    **with_timeouts(retry_s=DEADLINE_S),
    "objstore.service.quotas.cluster_writes.WRITES.timeout_s": DEADLINE_S,
    "objstore.jobs.cleanup.gc._IDLE_S": 0.5,
    "objstore.jobs.healing.repair._IDLE_S": 0.5,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
}
"""On a machine that is busy with other tests a new majority of etcd, or an answer, may take longer than somebody waits for it."""
CONFIG = Config(retries={"max_attempts": 0}, read_timeout=DEADLINE_S)
RETRYING = Config(read_timeout=DEADLINE_S)
"""As programs do by default."""
REDUCED = "REDUCED_REDUNDANCY"
KEYS = 6
OPERATIONS = 25
"""Of each client, between two events."""
EXAMPLES, STEPS = 4, 40
COMMAND = ".venv/bin/python -m pytest -q tests/e2e/test_cluster_catalogue.py"


@pytest.fixture(scope="module")
def cluster(etcd_program):
    """Give four nodes that run; the second one serves with two processes, the last one has no directory."""
    with cluster_slot(), quick_directory() as folder, ExitStack() as stack:
        secret = folder / "cluster.key"
        secret.write_text(new_secret(bytes(range(32))).text, encoding="ascii")
        secret.chmod(0o600)
        addresses = [stack.enter_context(silent_address(host)) for host in HOSTS]
        servers = []
        for number, address in enumerate(addresses):
            console = f"127.0.0.1:{free_port()}"
            options = {
                "--console-address": console,
                "--peer-address": address,
                "--join": ",".join(addresses),
                "--cluster-secret-file": str(secret),
                "--workers": "2" if number == 1 else "1",
            }
            servers.append(
                WarmServer(
                    [folder / f"data-{number}"],
                    arguments=[word for option in options.items() for word in option],
                    environment={"PATH": f"{etcd_program.parent}:{os.environ['PATH']}"},
                    tuned=TUNED,
                )
            )
            servers[-1].console = console
            servers[-1].given = {"peer_address": address, "cluster_secret_file": str(secret)}
            stack.callback(servers[-1].close)
        servers[-1].directories = ()
        with ThreadPoolExecutor(len(servers)) as pool:
            list(pool.map(WarmServer.start, servers))
        yield servers


@pytest.fixture
def nodes(cluster):
    """Give those that have a drive."""
    return cluster[:3]


@pytest.fixture
def gateway(cluster):
    """Give the one that has none."""
    return cluster[3]


@pytest.fixture
def pair(cluster):
    """Give one that has a drive, and the one that has none."""
    return cluster[0], cluster[3]


def test_every_process_knows_what_any_other_was_told(nodes, pattern):
    """A client does not choose its process. One of them is killed in the middle, and then another node."""
    first, second, third = nodes
    scattered = scatter(second.client(config=Config(retries={"max_attempts": 8})))
    told, answering = {}, set()

    def write_through(*clients):
        for writer, reader in (clients, reversed(clients)):
            for size in (9, 90, 900, 900_000):
                key = f"key-{len(told)}"
                told[key] = pattern(size)
                writer.put_object(Bucket=bucket, Key=key, Body=told[key])
                assert read(reader, key) == told[key]

    def read(client, key):
        return client.get_object(Bucket=bucket, Key=key)["Body"].read()

    def have_answered(count):
        answering.update(answering_processes(second))
        return len(answering) == count

    with first.bucket() as bucket:
        wait_until(lambda: have_answered(2))
        write_through(first.client(), scattered)
        (worker,) = workers_of(second)
        os.kill(worker, signal.SIGKILL)
        write_through(first.client(), scattered)
        wait_until(lambda: have_answered(3))
        wait_until(lambda: 'worker="1"' in second.get("/_/metrics")[1].decode())
        third.kill()
        write_through(first.client(config=CONFIG), scattered)
        third.start()
        for client in (scattered, third.client()):
            assert {key: read(client, key) for key in told} == told


def test_what_one_node_stores_the_other_reads(pair, pattern):
    """Also as several blocks: a client may be sent to any node at any time."""
    clients = [server.client() for server in pair]
    with pair[1].bucket() as bucket:
        for writer, reader in (clients, reversed(clients)):
            writer.put_object(Bucket=bucket, Key="k", Body=pattern(9_000_000))
            got = reader.get_object(Bucket=bucket, Key="k")["Body"].read()
            assert got == pattern(9_000_000)
            assert reader.list_objects_v2(Bucket=bucket)["KeyCount"] == 1
            reader.delete_object(Bucket=bucket, Key="k")
            with pytest.raises(ClientError, match="404"):
                writer.head_object(Bucket=bucket, Key="k")


def drained_bytes(nodes):
    """Return what a drain would move now. Earlier tests of this worker may have left objects in the cluster."""
    return ask_for(nodes[0], drain=nodes[2].given["peer_address"], is_trial=True).moves_bytes


def test_people_see_on_which_machines_an_object_is(nodes, pattern):
    """Before somebody switches one off he wants to know what depends on it, and how long it takes to empty it."""
    with nodes[1].bucket() as bucket, OwnClient(nodes[1]) as client:
        others = drained_bytes(nodes)
        nodes[1].client().put_object(Bucket=bucket, Key="k", Body=pattern(1_000_000))

        def ask(path, **query):
            call = RawCall("GET", f"/_/api/v1/{path}", query=tuple(query.items()))
            return json.loads(client.ask(call).body)

        drives = {drive["slot"]: drive for drive in ask("cluster")["drives"]}
        good = []
        while len(good) < 3:  # two were enough for an answer
            (block,) = ask("explain", bucket=bucket, key="k")["blocks"]
            slots = [shard["slot"] for shard in block["shards"] if shard["state"] == "good"]
            good = [drives[slot]["directory"] for slot in slots]
        assert len({place.rpartition(" ")[0] for place in good}) == 3
        outlook = ask_for(nodes[0], drain=nodes[2].given["peer_address"], is_trial=True)
        assert outlook.moves_bytes == others + 2_000_000  # two nodes keep two copies of everything
        assert [round(node.share, 2) for node in outlook.nodes if node.out] == [0.0]


def test_a_node_is_drained_in_the_browser_and_taken_back(nodes, pattern):
    """Whoever has to take a machine away wants to know what that costs, that it goes on, and when it is done."""
    address = nodes[2].given["peer_address"]
    expected_mib = (drained_bytes(nodes) + 2_000_000) / 2**20  # two nodes keep two copies
    with nodes[0].bucket() as bucket, running_browser() as browser, watched(browser) as page:
        from axe_playwright_python.sync_playwright import Axe

        nodes[0].client().put_object(Bucket=bucket, Key="k", Body=pattern(1_000_000))
        page.goto(f"http://{nodes[0].console}/#/cluster")
        sign_in(page, nodes[0])
        page.get_by_text("4 of 4 nodes online.").wait_for()
        box = page.locator(".nodes > li").filter(has=page.get_by_role("heading", name=address))
        box.get_by_text("Stores 33% of the data").wait_for()
        assert Axe().run(page).response["violations"] == []
        box.get_by_role("button", name="Drain node…").click()
        dialog = page.get_by_role("dialog", name=f"Drain node {address}?")
        size = re.compile(r"will copy ([\d.]+) MiB")
        shown_mib = float(size.search(dialog.get_by_text(size).inner_text())[1])
        assert shown_mib == pytest.approx(expected_mib, rel=0.05)
        dialog.get_by_text("33% → 0%").wait_for()
        dialog.get_by_text("data survives the loss of 1 node instead of 2").wait_for()
        dialog.get_by_role("button", name="Drain node", exact=True).click()
        box.get_by_text("Drained: all its data has moved").wait_for()
        box.get_by_role("button", name="Add node…").click()
        page.get_by_role("dialog").get_by_role("button", name="Add node").click()
        box.get_by_text("Stores 33% of the data").wait_for()
        page.get_by_text("Rebalance in progress").wait_for(state="hidden")


def test_a_changed_setting_and_a_made_user_are_known_at_once(pair):
    """A right that was taken away at one node must not go on at another."""
    with pair[0].bucket() as bucket:
        for one, other in (pair, reversed(pair)):
            tags = {"TagSet": [{"Key": "of", "Value": str(one.port)}]}
            one.client().put_bucket_tagging(Bucket=bucket, Tagging=tags)
            assert other.client().get_bucket_tagging(Bucket=bucket)["TagSet"] == tags["TagSet"]
            one.client("iam").create_user(UserName="made-there")
            other.client("iam").delete_user(UserName="made-there")


def test_any_node_answers_the_policy_warnings_rpc(gateway):
    """`cluster status` treats a failed call as an older node, so a missing handler would go unnoticed."""
    assert call_node(gateway.given, {}, None, POLICY_WARNINGS, None) == []


def ask_console(server, method, path, *, body=None, cookie=""):
    """Send a request of the console's page; return status and cookie."""
    with closing(http.client.HTTPConnection(server.console, timeout=DEADLINE_S)) as connection:
        headers = {"X-Objstore-Console": "1", "Cookie": cookie}
        connection.request(method, path, body, headers)
        answer = connection.getresponse()
        answer.read()
        return answer.status, (answer.getheader("Set-Cookie") or "").partition(";")[0]


def test_a_session_is_good_at_every_node_and_ends_at_every_node(pair):
    """A load balancer sends each request to another one."""
    for one, other in (pair, reversed(pair)):
        keys = json.dumps({"access_key": one.access_key, "secret_key": one.secret_key})
        status, cookie = ask_console(one, "POST", "/session", body=keys)
        assert status == 200
        assert ask_console(other, "GET", "/s3/", cookie=cookie)[0] == 200
        assert ask_console(other, "DELETE", "/session", cookie=cookie)[0] == 204
        assert ask_console(one, "GET", "/s3/", cookie=cookie)[0] == 401


def test_nodes_keep_the_quota_of_an_account_together(nodes, gateway):
    """Each of them would find room for what clients send to the others at the same moment."""
    keys = RootKeys(gateway.access_key, Secret(gateway.secret_key), KeyOrigin.GIVEN)
    ask = AdminClient(keys, _over_http(gateway.endpoint_url, is_verified=False))

    def as_root(action, **more):
        return anyio.run(partial(ask, "iam", action, AccountName="tenant", **more))

    made = as_root("CreateAccount")
    pair = {
        "aws_access_key_id": made.findtext(".//AccessKeyId"),
        "aws_secret_access_key": made.findtext(".//SecretAccessKey"),
    }
    clients = [scatter(node.client(config=CONFIG, **pair)) for node in (*nodes, gateway)]
    enough = range(8 * len(clients))  # to meet every process

    def write(number, size=30):
        """Return what is said against an object."""
        place = {"Bucket": f"tenant-{number % 2}", "Key": str(number)}
        try:
            clients[number % len(clients)].put_object(**place, Body=b"x" * size)
        except ClientError as error:
            return error.response["Error"]["Code"]
        return ""

    wait_until(lambda: {write(number) for number in range(len(clients))} == {"NoSuchBucket"})
    for number in range(2):
        clients[0].create_bucket(Bucket=f"tenant-{number}")
    as_root("PutAccountQuota", Bytes="200")
    wait_until(lambda: {write(number, 201) for number in enough} == {"QuotaExceeded"})
    keys_written = {"Objects": [{"Key": str(number)} for number in enough]}
    for number in range(2):
        clients[0].delete_objects(Bucket=f"tenant-{number}", Delete=keys_written)
    with ThreadPoolExecutor(16) as pool:
        assert Counter(pool.map(write, range(32))) == {"": 6, "QuotaExceeded": 26}
    assert as_root("GetAccountQuota").findtext(".//UsedBytes") == "180"


def test_a_gateway_answers_as_s3_does(gateway):
    """Programs are written against S3, not against the node that happens to have the data."""
    with closing(Arena([gateway])) as arena:
        play_examples(lambda: S3Machine(arena), examples=EXAMPLES, steps=STEPS, command=COMMAND)


class Load:
    """Clients that write and read a few keys, and remember what they were told."""

    def __init__(self):
        self.histories = defaultdict(list)
        self.longest_s = 0.0
        self._moments = count()
        self._done = defaultdict(int)
        self._news = Condition()
        self._is_over = False

    def run(self, client, name):
        """Go on until `end`; an error of a call ends it, and the test."""
        for number in count():
            if self._is_over:
                return
            key = f"key-{(number + len(name)) % KEYS}"
            value = f"{name}-{number}" if number % 2 else None
            called, begun_s = next(self._moments), monotonic()
            answer = self._call(client, key, value)
            self.longest_s = max(self.longest_s, monotonic() - begun_s)
            operation = Operation(called, next(self._moments), value, answer)
            with self._news:
                self.histories[key].append(operation)
                self._done[name] += 1
                self._news.notify_all()

    @staticmethod
    def _call(client, key, value):
        if value is not None:
            client.put_object(Bucket="bucket", Key=key, Body=value.encode())
            return None
        try:
            return client.get_object(Bucket="bucket", Key=key)["Body"].read().decode()
        except client.exceptions.NoSuchKey:
            return "nothing"

    def wait(self, clients):
        """Wait until each client has done some more."""
        with self._news:
            wanted = {name: self._done[name] + OPERATIONS for name in clients}
            is_done = lambda: all(self._done[name] >= wanted[name] for name in clients)  # noqa: E731 - said once
            assert self._news.wait_for(is_done, DEADLINE_S)

    def end(self):
        """Let all clients end after their present call."""
        self._is_over = True


class ReducedUploads:
    """Clients with the usual retries that store what wants a place on every node: 2+1 shards on three."""

    def __init__(self, pattern):
        self._pattern = pattern
        self._sent = {}
        self._news = Condition()
        self._is_over = False

    def run(self, client, name):
        """Go on until `end`."""
        for number in count():
            if self._is_over:
                return
            key, body = f"{name}-{number}", self._pattern(1_000_000, number)
            client.put_object(Bucket="bucket", Key=key, Body=body, StorageClass=REDUCED)
            with self._news:
                self._sent[key] = body
                self._news.notify_all()

    def wait(self):
        """Wait until there are two more."""
        with self._news:
            goal = len(self._sent) + 2
            assert self._news.wait_for(lambda: len(self._sent) >= goal, DEADLINE_S)

    def end(self):
        """Let all clients end after their present call."""
        self._is_over = True

    def check(self, node):
        """Wait until everything is whole; read it, and remove it."""
        wait_until(lambda: check_cluster(node.given, {}, None).is_whole)
        client = node.client()
        for key, body in self._sent.items():
            assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == body, key
            client.delete_object(Bucket="bucket", Key=key)


def register(value, action):
    """One key: a write changes it, a read tells it."""
    return (value, value) if action is None else (action, None)


def test_a_killed_node_costs_a_pause_and_nothing_else(nodes, gateway, pattern):
    """Clients that talk to the others see no error, nothing that was acknowledged is lost, and each key has one history.

    Uploads that take a place on every node go on, too.
    """
    nodes[0].client().create_bucket(Bucket="bucket")
    for number in range(ROUNDS):
        victim = nodes[number % len(nodes)]
        load, uploads = Load(), ReducedUploads(pattern)
        clients = {
            f"{place}-{twin}": node.client(config=CONFIG)
            for place, node in enumerate([*nodes, gateway])
            if node is not victim
            for twin in range(2)
        }
        with ThreadPoolExecutor(len(clients) + 2) as pool:
            running = [pool.submit(load.run, client, name) for name, client in clients.items()]
            other = nodes[(number + 1) % len(nodes)]
            running.append(pool.submit(uploads.run, other.client(), f"large-{number}"))
            try:
                load.wait(clients)
                uploads.wait()
                victim.kill()
                load.wait(clients)
                uploads.wait()
                uploads.end()
                victim.start()
                running.append(pool.submit(load.run, victim.client(config=CONFIG), "back"))
                load.wait([*clients, "back"])
            finally:
                load.end()
                uploads.end()
        for each in running:
            each.result()
        uploads.check(victim)
        for key, history in load.histories.items():
            assert is_linearizable(history, register, "nothing", lambda a, _: a is None), key
        if ROUNDS > 1:
            print(f"{number}: the longest call took {load.longest_s:.1f} s")  # noqa: T201 - what such a run is for
        for key in load.histories:
            nodes[number % 2].client().delete_object(Bucket="bucket", Key=key)


@pytest.mark.parametrize(
    ("writers_count", "kills", "rows"),
    [(2, 1, 1), pytest.param(8, 3 * ROUNDS, 5, marks=pytest.mark.extended)],
)
def test_iceberg_appends_survive_killed_leaders(nodes, gateway, writers_count, kills, rows):
    """Every node leads partitions of the bucket. The second gateway has two processes, and is killed in its turn."""
    from tests.kit.clients.iceberg_writers import appending  # It loads PyArrow.

    with (
        gateway.bucket() as bucket,
        appending([gateway, nodes[1]], bucket, writers_count) as writers,
    ):
        for number in range(kills):
            writers.wait(rows)
            nodes[number % len(nodes)].kill()
            writers.wait(rows)
            nodes[number % len(nodes)].start()
    print(Counter(writers.outcomes.values()))  # noqa: T201 - shows that the faults had an effect


def test_a_new_warehouse_has_one_partition_and_an_existing_bucket_stays_spread(
    gateway, monkeypatch
):
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", gateway.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", gateway.secret_key)
    gateway.client().create_bucket(Bucket="spread-lake")
    for name, is_spread in (("new-lake", False), ("spread-lake", True)):
        words = ["create", name, "--json", "--no-user", "--url", gateway.endpoint_url]
        result = CliRunner().invoke(warehouse, words, standalone_mode=False)
        assert (json.loads(result.stdout)["partitions"] > 1) == is_spread
        assert "Warning" not in result.stderr
        with OwnClient(gateway) as client:
            remove_bucket(client, name)


def test_a_purged_iceberg_table_is_rolled_back_in_a_spread_bucket(gateway, monkeypatch):
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", gateway.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", gateway.secret_key)
    with gateway.bucket() as bucket, open_catalog(gateway, bucket) as catalog:
        from pyiceberg.schema import Schema

        catalog.create_namespace("db")
        created = catalog.create_table("db.t", Schema())
        with OwnClient(gateway) as client:
            path = f"/_/api/v1/buckets/{bucket}/snapshots"
            client.ask(RawCall("POST", path, body=b'{"name": "good"}'))
        catalog.purge_table("db.t")
        words = ["rollback", bucket, "db.t", "--snapshot", "good", "--url", gateway.endpoint_url]
        result = CliRunner().invoke(warehouse, words, standalone_mode=False)
        assert result.return_value == 0, result.output
        assert catalog.load_table("db.t").metadata_location == created.metadata_location


def test_every_node_shows_what_all_do_and_its_own_past(cluster):
    """Whoever looks after a cluster opens the console of any node, and has there what one machine shows."""
    for node in cluster:
        with OwnClient(node) as client:

            def ask(path, client=client):
                return json.loads(client.ask(RawCall("GET", f"/_/api/v1/{path}")).body)

            wait_until(lambda ask=ask: ask("activity")["silent"] == [])
            names = {job["name"] for job in ask("activity")["jobs"]}
            assert names == {"repair", "rebuild", "move", "sweep", "garbage"}
            assert ask("metrics")["node"] == node.given["peer_address"]


def shards_on(node):
    """Return how many shards a node has; those of a drive that is being formatted may vanish meanwhile."""
    return len(list(node.directories[0].glob("shards/*/*")))


def can_lose(node, nodes):
    """Tell whether all that is committed keeps its majority without a node: a new drive takes a while until it votes."""
    told = [call_node(each.given, {}, None, REPLICATION_STATUS, None) for each in nodes]
    return can_spare(read_identity(node.directories[0]).drive_id, PARTITIONS, told)


def is_back(node):
    """Tell whether a drive is in service again, and the etcd on it has a vote."""
    since = node.log_path.read_text().partition("control_left")[2]
    return "drive_returned" in since and "etcd_serves" in since


def make_and_remove_a_bucket(node):
    """See that etcd takes changes, as soon as it has a leader again."""
    client = node.client(config=CONFIG)

    def is_done(call):
        try:
            call(Bucket="made-since")
        except ClientError as error:  # the try before may have done it
            return error.response["Error"]["Code"] in {"BucketAlreadyOwnedByYou", "NoSuchBucket"}
        return True

    wait_until(lambda: is_done(client.create_bucket))
    wait_until(lambda: is_done(client.delete_bucket))


def ask_for(node, **wish):
    """Ask a node for a change, as `objstore-node cluster` does."""
    return ask_for_change(node.given, {}, None, wish)[1]


def test_a_removed_machine_counts_no_longer_and_can_be_taken_back(nodes):
    """It says so itself when it is switched on again; whoever wants it back need not empty it."""
    first, second, third = nodes
    third.kill()
    address, etcd = third.given["peer_address"], []

    def is_removed():
        with suppress(StartupError):  # for a moment it is taken for alive
            etcd.extend(ask_for(first, drain=address, is_gone=True).etcd)
        return etcd

    wait_until(is_removed)
    assert len(etcd) == 2
    third.start()
    wait_until(lambda: "this node was removed from the cluster" in third.log_path.read_text())

    def is_wanted():
        with suppress(StartupError):  # etcd may have no leader at this moment
            return ask_for(second, add=address)

    wait_until(is_wanted)
    wait_until(lambda: "etcd_serves" in third.log_path.read_text().partition("etcd_was_removed")[2])
    # The removal left some partitions with two replicas, and DeleteBucket needs every partition.
    wait_until(lambda: can_lose(first, nodes))
    first.kill()  # from now on its etcd is needed
    make_and_remove_a_bucket(third)
    first.start()


def test_a_drive_that_is_back_is_used_again_without_a_restart(nodes, gateway, pattern):
    """Somebody empties one, or pulls a cable: its node goes on serving, and with the drive all is whole without any node."""
    first, second, third = nodes
    bodies = {f"large-{number}": pattern(700_000 + number) for number in range(3)}

    def all_are_right(node):
        client = node.client(config=CONFIG)
        return all(
            client.get_object(Bucket=bucket, Key=k)["Body"].read() == bodies[k] for k in bodies
        )

    with first.bucket() as bucket:
        for node, (key, body) in zip(nodes, bodies.items(), strict=True):
            node.client().put_object(Bucket=bucket, Key=key, Body=body)
        wipe(second.directories[0])
        assert all_are_right(second)
        wait_until(
            lambda: shards_on(second) >= len(bodies) and is_back(second) and can_lose(third, nodes)
        )
        directory = third.directories[0]
        directory.rename(directory.with_suffix(".away"))
        wait_until(lambda: "control_left" in third.log_path.read_text())
        assert all_are_right(third)
        directory.with_suffix(".away").rename(directory)
        wait_until(lambda: is_back(third) and can_lose(first, nodes))
        first.kill()  # from now on both drives are needed for a majority
        assert all(map(all_are_right, (second, third, gateway)))
        bodies["new"] = bodies["large-0"]
        # Until it has heard that the drive is back, a node without drives refuses: programs ask again.
        gateway.client(config=RETRYING).put_object(Bucket=bucket, Key="new", Body=bodies["new"])
        first.start()
        assert all_are_right(first)


def test_a_cluster_whose_etcd_is_lost_begins_anew_with_what_its_nodes_know(nodes):
    """Without it no bucket can be made and no leader be named: everybody's data would wait for a backup that nobody has."""
    first, second, third = nodes
    with first.bucket() as bucket:
        first.client().put_object(Bucket=bucket, Key="key", Body=b"kept")
        for node in nodes:
            node.stop()
            shutil.rmtree(node.directories[0] / "cluster" / "etcd")
        recovered = []

        def is_recovered():
            with suppress(StartupError):  # until all nodes are there
                recovered.append(
                    call_node(second.given, {}, None, RECOVER_CLUSTER, RecoverCommand())
                )
            return recovered

        with ThreadPoolExecutor(len(nodes)) as pool:
            starting = [pool.submit(node.start) for node in nodes]
            wait_until(is_recovered)
            for each in starting:
                each.result()
        assert recovered[0].is_complete
        for node in nodes:
            assert node.client().get_object(Bucket=bucket, Key="key")["Body"].read() == b"kept"
        make_and_remove_a_bucket(third)
