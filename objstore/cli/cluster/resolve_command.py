"""The command `objstore-node cluster resolve`."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal

import click

from objstore.cli.cluster.failures import print_failure
from objstore.cli.cluster.options import node_options
from objstore.model.startup import StartupError

__all__ = ["resolve"]

_HELP = """Resolve conflicts after a rollback of etcd.

If etcd is restored to an older state, the nodes write the lost changes back by themselves. They need a decision only for a
bucket, IAM record or ring that was changed differently before and after the rollback. Without --keep, the command lists these
records. If two different buckets have the same name, the one that is not chosen is kept as NAME-conflict-ID.

Exit code: 0 no conflict is left; 1 there are conflicts; 2 nothing was changed; 3 the outcome is unknown, so repeat the command.

\b
Examples:
  objstore-node cluster resolve
  objstore-node cluster resolve --keep mirror
"""


@click.command(help=_HELP, short_help="Resolve conflicts after a rollback of etcd.")
@click.option(
    "--keep",
    type=click.Choice(["mirror", "etcd"]),
    help="The version to keep: `mirror` is from before the rollback, `etcd` was written after it.",
)
@node_options
def resolve(
    config: Path | None,
    *,
    keep: Literal["mirror", "etcd"] | None,
    is_json: bool,
    **given: str | None,
) -> int:
    import msgspec  # noqa: PLC0415 - keeps --help fast

    from objstore.cli.cluster.connection import call_node  # noqa: PLC0415 - the same
    from objstore.membership.control_repair import RESOLVE  # noqa: PLC0415 - the same

    try:
        result = call_node(given, os.environ, config, RESOLVE, keep)
    except StartupError as error:
        return print_failure(error)
    lines = _lines(result.conflicts, is_resolved=result.is_resolved)
    for line in [msgspec.json.encode(result).decode()] if is_json else lines:
        click.echo(line)
    return 1 if result.conflicts and not result.is_resolved else 0


def _lines(conflicts: Sequence[str], *, is_resolved: bool) -> Iterator[str]:
    if not conflicts:
        yield "This node reports no conflicts."
        return
    yield "These records were changed both before and after the rollback:"
    yield from (f"  {key}" for key in conflicts)
    if not is_resolved:
        yield "Choose a version with --keep mirror or --keep etcd."
        return
    yield "Resolved. Review these records, and repeat any revocation that only the other version had."
    if any(key.startswith("rings/") for key in conflicts):
        yield "A ring was affected: restart all nodes, then run `objstore-node cluster check`."
