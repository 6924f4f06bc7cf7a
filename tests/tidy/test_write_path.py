"""Layering of writes: a client's change reaches the catalog only through `WritePath.commit`."""

from __future__ import annotations

import ast
from typing import get_args

import pytest

from objstore.metadata.state_machine.commands import AnyCommand
from objstore.service.writes.path import CLIENT_COMMANDS

WRITE_PATH = "objstore/service/writes/path.py"
CATALOG = (
    "objstore/metadata/",
    "objstore/service/writes/gated_catalog.py",
    "objstore/service/writes/command_pipeline.py",
)
"""The catalog and the layers that forward any command to it."""
SUBMITS = {"submit", "submit_to", "submit_all"}

SERVER_COMMANDS = {
    # Bucket records
    *("OpenShard", "CloseShard", "ReopenShard", "DropShard", "FenceShard", "UnfenceShard"),
    *("DropFencedShard", "SetVersioning", "AdvanceVersioning", "ApplySettings"),
    *("CloseShardForPurge", "PurgeShard", "PurgeTombstones"),
    # Snapshots, which change no current object
    *("BeginSnapshot", "CommitSnapshot", "DropSnapshot"),
    # Lifecycle: these name a version, and the partition decides from its own rules and locks.
    *("ApplyLifecycle", "TransitionVersion", "WalkBucket", "PostponeDue", "AbortIdleUpload"),
    # Placement and bookkeeping, which change nothing that a client has stored
    *(
        "ForgetGarbage",
        "MoveShards",
        "ReplaceExtent",
        "CompressInline",
        "RaiseFence",
        "AdvanceLog",
        "MarkReplication",
        "MarkDeletions",
    ),
}
SERVER_USES = {
    # Key rotation wraps the same data key again, under the same master key.
    ("objstore/jobs/security/rewrap.py", "RewrapKey"),
    # These use the base class only to annotate their own server commands.
    ("objstore/jobs/healing/rebalance.py", "Command"),
    ("objstore/jobs/healing/rewrite.py", "Command"),
    ("objstore/service/bucket_partitions/spread_deletion.py", "Command"),
}
SERVER_WRITERS = {
    "objstore/testing/process/rollback.py",
    "objstore/service/reports/delivery.py",
    "objstore/service/pitr/writer.py",
    "objstore/iceberg/files.py",
}
"""Deliveries are authorized as a service principal. A restore aborts its own uploads after its requester has lost access.
The Iceberg catalog writes its shared object after authorizing the caller for one table or namespace.
The test kit undoes writes for the process that owns the test server."""


def direct_writes(tree):
    """Return the client commands that a module uses if it also submits to a catalog."""
    nodes = list(ast.walk(tree))
    attributes = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    imported = {node.name for node in nodes if isinstance(node, ast.alias)}
    names = {kind.__name__ for kind in CLIENT_COMMANDS} | {"Command", "AnyCommand"}
    return (attributes | imported) & names if attributes & SUBMITS else set()


def test_every_command_is_classified():
    """A new command needs a row in the write path, or a reason here why no client controls it."""
    of_clients = {kind.__name__ for kind in CLIENT_COMMANDS}
    assert {kind.__name__ for kind in get_args(AnyCommand)} - of_clients == SERVER_COMMANDS


def test_only_the_write_path_submits_client_commands(sources):
    found = {
        (source.path, name)
        for source in sources
        if source.path.startswith("objstore/")
        and not source.path.startswith((*CATALOG, "objstore/service/writes/"))
        and any(name in source.text for name in SUBMITS)
        for name in direct_writes(source.tree)
    }
    assert found == SERVER_USES, f"Submit these commands through {WRITE_PATH}"


def test_only_known_modules_write_without_a_requester(sources):
    found = {
        source.path
        for source in sources
        if source.path.startswith("objstore/") and "is_from_server" in source.text
        for node in ast.walk(source.tree)
        if isinstance(node, ast.keyword) and node.arg == "is_from_server"
    }
    assert found == SERVER_WRITERS


@pytest.mark.parametrize(
    "code",
    [
        "from commands import PutVersion\ncatalog.submit(bucket, key, PutVersion())",
        "from commands import PutVersion as Put\nsend = catalog.submit_to",
        "import commands\nself._catalog.submit(bucket, key, commands.DeleteKey())",
        "from commands import Command\ndef forward(command: Command): catalog.submit(b, k, command)",
    ],
)
def test_the_check_finds_a_bypass(code):
    assert direct_writes(ast.parse(code))
