"""The command `objstore-node cluster finalize`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from objstore.cli.cluster.failures import print_failure
from objstore.cli.cluster.options import node_options
from objstore.model.startup import StartupError

__all__ = ["finalize"]

_HELP = """Finish a rolling upgrade: raise the cluster feature level to the highest one that this version supports.

Buckets that are created afterwards are spread over all nodes. Older versions can no longer start, so you cannot roll back
afterwards. The command fails while a node runs an older version, even if that node is offline. It is safe to repeat.

Exit code: 0 the cluster is at the highest level; 2 nothing was changed; 3 the outcome is unknown.

\b
Example:
  objstore-node cluster finalize --config /etc/objstore.toml
"""


@click.command(help=_HELP, short_help="Finish a rolling upgrade (irreversible).")
@node_options
def finalize(config: Path | None, *, is_json: bool, **given: str | None) -> int:
    import msgspec  # noqa: PLC0415 - keeps --help fast

    from objstore.cli.cluster.connection import call_node  # noqa: PLC0415
    from objstore.cluster.feature_level import FINALIZE  # noqa: PLC0415

    try:
        result = call_node(given, os.environ, config, FINALIZE, None)
    except StartupError as error:
        return print_failure(error)
    if is_json:
        click.echo(msgspec.json.encode(result).decode())
    elif result.level == result.previous:
        click.echo(f"Feature level is already {result.level}.")
    else:
        click.echo(
            f"Feature level raised from {result.previous} to {result.level}. "
            "New buckets are spread over all nodes; older versions can no longer start."
        )
    return 0
