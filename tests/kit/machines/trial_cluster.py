"""`make cluster`: a local demo cluster of three nodes, started as docs/cluster.md describes.

As root, each node gets a network namespace (`tests.kit.machines.hosts`), so that links can be cut. Otherwise it gets a loopback
address.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.kit.machines.documented_cluster import DocumentedCluster
from tests.kit.machines.hosts import Hosts, Loopback, why_not
from tests.kit.machines.mixed_cluster import ROOT_KEYS


def main() -> int:
    """Start a cluster, print its addresses, and serve until Ctrl-C."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with ExitStack() as stack, suppress(KeyboardInterrupt):
        cause = why_not()
        places = Loopback() if cause else stack.enter_context(Hosts(3))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="objstore-cluster-")))
        print(f"cluster: starting three nodes with their files in {folder}", flush=True)
        cluster = stack.enter_context(DocumentedCluster(places, folder))
        try:
            cluster.follow("Start a cluster")
        except AssertionError as error:
            print(f"cluster: {error}", file=sys.stderr)
            return 1
        print(_introduction(cluster, cause), flush=True)
        signal.pause()
    print("\ncluster: ended")
    return 0


def _introduction(cluster: DocumentedCluster, cause: str) -> str:
    nodes = "\n".join(
        f"  node {number + 1}  S3 {cluster.url(number)}  console {cluster.console_url(number)}"
        f"  process {cluster.processes[number].pid}"
        for number in cluster.nodes
    )
    cut = f"Links cannot be cut here: {cause}." if cause else "Each is in a namespace: `ip netns`."
    return (
        f"{cluster.ask('status').stdout}\n{nodes}\n\n"
        f"Keys: {' / '.join(ROOT_KEYS)}. Kill any of the processes and go on with another node. {cut}\n"
        "Ctrl-C ends all of them and removes their data."
    )


if __name__ == "__main__":
    sys.exit(main())
