"""Real servers that found their cluster in an etcd that runs already; `test_cluster_catalogue` has those that run their own."""

from __future__ import annotations

import os
import re
from contextlib import ExitStack

import pytest

from objstore.cluster.peers.secret import new_secret
from objstore.testing.server import ServerFailed
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.machines.warm_server import WarmServer

pytestmark = pytest.mark.system


@pytest.fixture
def server(own_cluster, tmp_path, monkeypatch):
    """Give a way to make servers of one list, which find what is in `path` on their PATH."""
    secret = tmp_path / "cluster.key"
    secret.write_text(new_secret(bytes(range(32))).text, encoding="ascii")
    secret.chmod(0o600)

    def make(addresses, place, control, path="", *, number=0):
        monkeypatch.setenv("PATH", path or os.environ["PATH"])
        options = {
            "--peer-address": addresses[place],
            "--join": ",".join(addresses),
            "--cluster-secret-file": str(secret),
            "--control": control,
        }
        words = [word for option in options.items() for word in option]
        return WarmServer([tmp_path / f"data-{number}"], arguments=words)

    return make


def addresses(*hosts):
    """Return an address that is free now on each of the hosts."""
    with ExitStack() as stack:
        return [stack.enter_context(silent_address(host)) for host in hosts]


def cluster_of(server):
    """Return which cluster a server that is ready is a part of."""
    return re.findall(r"cluster_joined\W.*cluster\W+(\w{32})", server.log_path.read_text("utf-8"))[
        -1
    ]


def test_an_etcd_that_runs_is_taken_and_that_of_another_cluster_refused(server, etcd):
    """Whoever has an etcd wants no second one; a node that is pointed to the wrong one must not become a part of that."""
    own, other = (f"etcd://127.0.0.1:{etcd.port}/?prefix={name}/" for name in ("own", "other"))
    nodes = addresses("127.0.0.2", "127.0.0.3")
    with server(nodes[:1], 0, own) as first, server(nodes[1:], 0, other, number=1) as second:
        clusters = cluster_of(first), cluster_of(second)
    with pytest.raises(ServerFailed, match="another cluster") as refusal:
        server(nodes[:1], 0, other).start()
    assert all(cluster in str(refusal.value) for cluster in clusters)


def test_a_machine_without_etcd_says_what_to_install(server, tmp_path):
    """The first start of a cluster is the moment at which nobody has it; nothing is formatted before that is mended."""
    with pytest.raises(ServerFailed, match="apt install etcd-server"):
        server(addresses("127.0.0.2"), 0, "own", str(tmp_path)).start()
    assert not list((tmp_path / "data-0").glob("*"))
