"""The node mark, which records the node ID in each data directory."""

from __future__ import annotations

from objstore.storage.layout import NODE_NAME, format_drive
from objstore.storage.node_mark import read_node, write_node


def test_node_id_file_of_another_installation_is_ignored(tmp_path, identity):
    """A directory that moves to another store must not bring a node ID with it."""
    format_drive(tmp_path, identity)
    assert read_node(tmp_path, identity.cluster_id) == ""
    write_node(tmp_path, identity.cluster_id, "n1")
    assert read_node(tmp_path, identity.cluster_id) == "n1"
    assert read_node(tmp_path, "another store") == ""


def test_version_1_node_id_file_is_read_and_a_corrupt_one_is_ignored(tmp_path):
    """A flipped bit would otherwise turn into another node's ID."""
    path = tmp_path / NODE_NAME
    old = (
        b'{"format_version": 1, "cluster_id": "c", "node_id": "0123456789abcdef", '
        b'"checksum": "e30489244725681d"}'
    )
    path.write_bytes(old)
    assert read_node(tmp_path, "c") == "0123456789abcdef"
    for damaged in (old.replace(b"0123", b"0122"), old[:30], b"[]"):
        path.write_bytes(damaged)
        assert read_node(tmp_path, "c") == ""
