"""What people and programs read about the nodes of a cluster."""

from __future__ import annotations

import json

import pytest

from objstore.cli.cluster.connection import call_node
from objstore.cli.cluster.status import ClusterStatus, lines_of
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.peers.secret import new_secret
from objstore.model.startup import StartupError
from tests.kit.fakes.peer_nodes import silent_address

NODES = [
    NodeView(address="10.0.0.1:9002", state="self", node_id="a1", zone="cellar", version="1.0"),
    NodeView(
        address="10.0.0.2:9002", state="alive", node_id="b2", version="1.0", clock_ahead_ms=-61_040
    ),
    NodeView(address="node3:9002", state="unreached", problem="its name is not known here"),
]


def test_node_table_has_aligned_columns_and_says_why_a_node_is_unreached() -> None:
    """It is read at night, on a small screen."""
    assert list(lines_of(NODES, {})) == [
        "STATE      ADDRESS        ZONE    VERSION  CLOCK    NODE",
        "self       10.0.0.1:9002  cellar  1.0      ok       a1",
        "alive      10.0.0.2:9002  -       1.0      -61.0 s  b2",
        "unreached  node3:9002     -       -        -        -",
        "  its name is not known here",
    ]


def test_json_status_has_the_same_fields_for_reachable_and_unreached_nodes() -> None:
    """A missing field breaks scripts on the day when a node is missing."""
    nodes = json.loads(ClusterStatus(nodes=NODES).json())["nodes"]
    assert [node["state"] for node in nodes] == ["self", "alive", "unreached"]
    assert nodes[0].keys() == nodes[2].keys()


def test_error_says_whether_the_node_address_the_secret_file_or_a_response_is_missing(
    tmp_path,
) -> None:
    """Without settings, without the file, and where no server runs."""
    with pytest.raises(StartupError, match="no node is configured"):
        call_node({}, {}, None, VIEWS, None)
    file = tmp_path / "cluster.key"
    with silent_address() as address:
        given = {"peer_address": address, "cluster_secret_file": str(file)}
        with pytest.raises(StartupError, match="there is no file"):
            call_node(given, {}, None, VIEWS, None)
        file.write_text(new_secret(bytes(32)).text, encoding="ascii")
        with pytest.raises(StartupError, match="does not respond"):
            call_node(given, {}, None, VIEWS, None)
