"""Tasks and threads start in `objstore.runtime.tasks` or in a task group, so that their failure has an owner."""

from __future__ import annotations

import re

UNOWNED = re.compile(r"loop(\(\))?\.create_task\(|ensure_future\(|\bThread\(")
ALLOWED = {
    "threads that may never return from a hung drive": ["operating_system/hung_directories"],
    "the supervisor": ["runtime/tasks"],
    "a thread that retries after each error, and also runs in commands": [
        "sqlite/wal_index_socket"
    ],
    "one call or request, whose caller receives the error": [
        "admin/api",
        "node_management/recovery/command",
        "etcd/propagation/durable_writes",
        "etcd/propagation/serving_leases",
        "metadata/cluster_catalog/catalog",
        "outbound/credentials",
        "replication/background",
        "replication/hedged_read",
        "replication/parallel",
        "rpc/tcp",
    ],
    "one step, whose error is logged": [
        "metadata/cluster_catalog/background_calls",
    ],
    "one connection, which closes with it": [
        "cluster/peers/bulk_service",
        "cluster/peers/dial",
        "rpc/framed_transport",
        "server/http/listener",
        "server/http/protocol",
    ],
    "a thread that passes each error to a caller": [
        "operating_system/child_processes",
        "metadata/replicas/reads/read_thread",
        "metadata/sqlite/checkpointer",
        "runtime/threads",
    ],
    "a thread whose failure takes its drive out of service": ["metadata/replicas/store"],
    "only at the start or the exit": ["observability/otel", "server/process/resource_limits"],
    "a thread that ends a child process with its parent": ["minio_takeover/importer_process"],
    "a thread that ends a command whose directory hangs": ["cli/directories"],
    "the link to a test's process": ["testing/events", "testing/process/owner_link"],
}


def test_only_listed_modules_start_their_own_tasks_and_threads(sources) -> None:
    """Use `objstore.runtime.tasks.supervised` for a loop, and `supervised_thread` for a thread."""
    found = {
        source.path
        for source in sources
        if source.path.startswith("objstore/") and UNOWNED.search(source.text)
    }
    assert found == {f"objstore/{name}.py" for names in ALLOWED.values() for name in names}
