"""The list of nodes as it is typed on every machine, right and wrong."""

from __future__ import annotations

from pathlib import Path

import pytest

from objstore.config.nodes import cluster_problems, listed_nodes, own_node
from objstore.config.settings import build_settings

FILE = Path("cluster.key")


def problems(**values):
    """Return what is wrong with settings."""
    return list(cluster_problems(build_settings(values)))


@pytest.mark.parametrize(
    ("peer_address", "join", "nodes"),
    [
        (
            "10.0.0.1:9002",
            ("10.0.0.1,10.0.0.2, 10.0.0.3:99,",),
            "10.0.0.1:9002 10.0.0.2:9002 10.0.0.3:99",
        ),
        ("Node1:9002", ("node1", "node2"), "node1:9002 node2:9002"),
        (
            "[fd00::1]:9002",
            ("fd00::1", "[fd00::2]", "[fd00::3]:9"),
            "[fd00::1]:9002 [fd00::2]:9002 [fd00::3]:9",
        ),
    ],
)
def test_a_list_is_read_as_people_write_it(peer_address, join, nodes) -> None:
    """On the command line it is one text with commas, in a file a list; ports are where they differ."""
    given = {"peer_address": peer_address, "join": join, "cluster_secret_file": FILE}
    assert problems(**given, dirs=(Path("d"),)) == []
    cluster = build_settings(given).cluster
    assert listed_nodes(cluster) == tuple(nodes.split())
    assert own_node(cluster) == nodes.split()[0]


def test_a_node_without_directories_is_told_what_it_cannot_do() -> None:
    """It has no disk for an etcd: the first of the list would wait for it for ever."""
    right = {"peer_address": "a:1", "join": ("a",), "cluster_secret_file": FILE}
    assert [text.partition(":")[0] for text in problems(**right)] == ["join"]
    assert problems(**right, dirs=(Path("d"),)) == []
    last = right | {"join": ("b", "c", "d", "a")}
    assert problems(**last) == []
    assert problems(**right, control="etcd://h:2379") == []


def test_a_witness_needs_a_place_for_its_votes() -> None:
    """Without one it would be a gateway, and the loss of a machine would stop everything that it was to keep going."""
    given = {"peer_address": "a:1", "join": ("b", "c", "d", "a"), "cluster_secret_file": FILE}
    assert problems(**given, witness=True)[0].startswith("witness: ")
    assert problems(**given, witness=True, dirs=(Path("d"),)) == []


def test_one_machine_alone_needs_nothing_of_this() -> None:
    """Whoever has one server must not read about clusters."""
    assert problems() == []


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"cluster_secret_file": None}, "must be set together: cluster_secret_file missing"),
        ({"join": ("10.0.0.1", "10.0.0.1:9002")}, "10.0.0.1:9002 is given 2 times"),
        ({"join": ("10.0.0.1", "10.0.0.2:port")}, "'10.0.0.2:port' is not HOST:PORT"),
        ({"join": ("10.0.0.1", "http://10.0.0.2")}, "is not HOST:PORT"),
        ({"peer_address": "0.0.0.0:9002"}, "not reachable by other nodes"),
        ({"peer_address": "10.0.0.1"}, "not reachable by other nodes"),
        ({"peer_address": "10.0.0.1:0"}, "not reachable by other nodes"),
        ({"join": ("store..example",)}, "not a valid host name"),
        ({"zone": "a\nb"}, "printable characters"),
    ],
)
def test_a_typo_is_told_before_anything_happens(change, why) -> None:
    """With a wrong list a machine would found a cluster of its own, one day."""
    right = {
        "peer_address": "10.0.0.1:9002",
        "join": ("10.0.0.1", "10.0.0.2"),
        "cluster_secret_file": FILE,
    }
    with pytest.raises(AssertionError, match=why):
        assert problems(**right | change) == []
