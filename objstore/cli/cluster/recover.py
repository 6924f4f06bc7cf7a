"""Requests and output of `objstore-node cluster recover`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from objstore.cli.cluster.backup import time_of
from objstore.cli.cluster.connection import Given, call_node
from objstore.membership.recovery import RECOVER, Recovered

__all__ = ["ask_for_recovery", "recovery_lines"]


def ask_for_recovery(
    given: Given, environ: Mapping[str, str], config: Path | None, lost: Sequence[str]
) -> Recovered:
    """Ask the node with these settings to rebuild etcd. Raises `StartupError`."""
    return call_node(given, environ, config, RECOVER, list(lost))


def recovery_lines(recovered: Recovered) -> Iterator[str]:
    """Yield what a person has to know."""
    yield f"etcd has begun anew with the {recovered.items} items that {recovered.source} knew; the other nodes join by themselves"
    if recovered.backup_at:
        yield f"NOT KNOWN: what was made or changed after {time_of(recovered.backup_at)}, when the backup was made"
    if recovered.not_heard:
        yield (
            f"NOT KNOWN: what only {', '.join(recovered.not_heard)} had heard of: look whether the last buckets, users, keys "
            "and settings are there that were made before the loss"
        )
    if not (recovered.backup_at or recovered.not_heard):
        yield "all nodes have told what they know: nothing that was acknowledged is missing"
