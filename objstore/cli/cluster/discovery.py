"""The discovery of a cluster's nodes for `objstore-node backup`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from objstore.backup.creating.remote_cluster import RemoteCluster
from objstore.cli.cluster.connection import Given, call_node, node_settings
from objstore.cluster.peers.peers import VIEWS
from objstore.config.cluster_secret import read_secret_file
from objstore.config.nodes import own_node
from objstore.model.startup import StartupError

__all__ = ["find_cluster"]


def find_cluster(given: Given, environ: Mapping[str, str], config: Path | None) -> RemoteCluster:
    """Ask the configured node for the addresses of all nodes, and return a client for them. Raises `StartupError`."""
    settings = node_settings(given, environ, config)
    if not settings.peer_address or settings.cluster_secret_file is None:
        raise StartupError(
            "no data directories and no cluster node were specified",
            next_step="list all directories of a standalone store; for a cluster, pass --peer-address and "
            "--cluster-secret-file, or a node's --config",
        )
    views = call_node(given, environ, config, VIEWS, None)
    others = [view.address for view in views if view.state != "self"]
    secrets = read_secret_file(settings.cluster_secret_file)
    return RemoteCluster([own_node(settings), *others], secrets)
