"""A store of one machine becomes a cluster by a restart, and then does without that machine."""

from __future__ import annotations

import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from objstore.cli.cluster.status import ask_for_status
from objstore.cluster.peers.secret import new_secret
from objstore.testing.server import ServerFailed
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.machines.layouts import QUICK
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.samples.write_stores import LARGE, contents_of, fill, go_on_with_upload

pytestmark = pytest.mark.system

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
TUNED = QUICK | {
    "objstore.jobs.cleanup.gc._IDLE_S": 0.1,
    "objstore.jobs.healing.repair._IDLE_S": 0.1,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.1,
}


@pytest.fixture
def nodes(own_cluster, tmp_path, etcd_program):
    """Give three nodes of one list that have not started; the first one has the store in `old`."""
    secret = tmp_path / "cluster.key"
    secret.write_text(new_secret(bytes(range(32))).text, encoding="ascii")
    secret.chmod(0o600)
    with ExitStack() as stack:
        addresses = [stack.enter_context(silent_address(host)) for host in HOSTS]
        servers = []
        for directory, address in zip(("old", "new-1", "new-2"), addresses, strict=True):
            given = {"peer_address": address, "cluster_secret_file": str(secret)}
            options = ["--peer-address", address, "--cluster-secret-file", str(secret)]
            server = WarmServer(
                [tmp_path / directory],
                arguments=[*options, "--join", ",".join(addresses)],
                environment={"PATH": f"{etcd_program.parent}:{os.environ['PATH']}"},
                tuned=TUNED,
            )
            server.given = given
            servers.append(server)
            stack.callback(server.close)
        yield servers


def make_user(server):
    """Make a user who may read, and return the keys."""
    iam = server.client("iam")
    iam.create_user(UserName="reader")
    reading = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [reading]})
    iam.put_user_policy(UserName="reader", PolicyName="reading", PolicyDocument=policy)
    key = iam.create_access_key(UserName="reader")["AccessKey"]
    return {
        "aws_access_key_id": key["AccessKeyId"],
        "aws_secret_access_key": key["SecretAccessKey"],
    }


def wait_until_safe(server):
    """Wait until any one machine can be lost, as `objstore-node cluster status` says it."""
    wait_until(
        lambda: ask_for_status(server.given, {}, None).safety,
        server.log_tail,
        accept=lambda safety: safety and safety.is_whole,
    )


def test_a_store_does_without_the_machine_that_it_comes_from(nodes):
    """It is what people grow for. The machine is killed in the middle of that, too, and somebody tries the old command."""
    first, second, third = nodes
    with WarmServer(first.directories, tuned=TUNED) as alone:
        fill(alone.client())
        keys = make_user(alone)
        before = contents_of(alone.client())
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(WarmServer.start, nodes))
    first.kill()
    with pytest.raises(ServerFailed, match="part of a cluster"):
        WarmServer(first.directories, tuned=TUNED).start()
    first.start()
    wait_until_safe(second)
    first.kill()
    shutil.rmtree(first.directories[0])
    client = third.client()
    assert contents_of(client) == before
    go_on_with_upload(client)
    assert client.get_object(Bucket="uploads", Key="open")["Body"].read().endswith(b"the end")
    client.create_bucket(Bucket="after")
    client.put_object(Bucket="after", Key="k", Body=LARGE)
    reader = second.client(**keys)
    assert reader.get_object(Bucket="after", Key="k")["Body"].read() == LARGE
