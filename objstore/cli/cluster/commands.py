"""The commands `objstore-node cluster ...`. Only what their help needs is imported here."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Mapping
from pathlib import Path

import click

from objstore.cli.cluster.backup_commands import backup, restore
from objstore.cli.cluster.options import node_options
from objstore.cli.cluster.recover_command import recover
from objstore.cli.errors import print_startup_error
from objstore.cli.output import echo, echo_json
from objstore.model.startup import StartupError

__all__ = ["cluster"]

_HELP_OF_THE_KEY = """Make the secret that lets machines be nodes of one cluster.

Do it once, and copy the file to all of them. Whoever has it can read and change everything: only the user that runs the server
may read it.

To change it, append a new one to the file, copy that to all nodes and restart them one by one; then take the old line away,
and do the same again.

\b
Examples:
  objstore-node cluster secret > cluster.key
  objstore-node cluster secret >> cluster.key
"""
_HELP_OF_STATUS = """Show all nodes, as one of them sees them.

It asks the node whose settings it finds, in the environment and in their file, over the port for other nodes. A clock that
differs by a second or more is shown in seconds, + for ahead. Warnings name stored policies that are not fully enforced.
The last line says whether any one machine can be lost.

Exit code: 0 all nodes answer; 1 some do not; 2 there is nobody to ask.

\b
Examples:
  objstore-node cluster status --config /etc/objstore.toml
  objstore-node cluster status --peer-address 10.0.0.1:9002 \\
      --cluster-secret-file cluster.key --json
"""

_HELP_OF_CHECK = """Verify that everything is there, whole, and the same on all nodes.

Compares the replicas of the catalogue, and reads and verifies each shard that objects and parts consist of. Objects that
cannot be read are named. It changes nothing, and may run while the store is used.

Exit code: 0 all is well; 1 something is not; 2 nothing can be said.

\b
Example:
  objstore-node cluster check --config /etc/objstore.toml
"""
_HELP_OF_PLAN = """Show which nodes hold data and how far a move is; with an option, what would move and for how long.

Nothing is changed. NODE is an address or an id, as `cluster status` shows them. Times are a rule of thumb.

\b
Examples:
  objstore-node cluster plan
  objstore-node cluster plan --drain 10.0.0.3
"""
_HELP_OF_ADD = """Let a node hold data, and move its part there.

The first nodes of a store hold data by themselves; one that comes later waits for this. Without NODE all that wait are meant,
and those that were drained.

\b
Examples:
  objstore-node cluster plan --add 10.0.0.4
  objstore-node cluster add 10.0.0.4
"""
_HELP_OF_DRAIN = """Move all data away from a node, while everything can be read and written.

`cluster plan` shows how far that is. When it is done the machine can be taken away; `cluster add` takes it back.

\b
Example:
  objstore-node cluster drain 10.0.0.3
"""
_HELP_OF_REMOVE = """Make the data of a node anew on the others, at once: it is broken and will not come back.

Without this it begins by itself after a quarter of an hour. A node that answers is refused: drain that.

Where the nodes run an etcd of their own, that of this node counts no longer, and another node of the list takes its place. It is
refused where too few of the others answer. `cluster add` takes a node back that was removed too early.

\b
Example:
  objstore-node cluster remove 10.0.0.3
"""
_HELP_OF_PACE = """Say how many hundredths of the time a move may take; 50 is usual, the rest is left to clients.

\b
Example:
  objstore-node cluster pace 10
"""
_HELP_OF_STOP = """Move no data from the next object on. Nothing is lost by that, and `cluster pace 50` goes on.

\b
Example:
  objstore-node cluster stop
"""


@click.group(short_help="Several machines as one store.")
def cluster() -> None:
    """Several machines as one store.

    docs/cluster.md says how they are started, and what survives what.

    \b
    Examples:
      objstore-node cluster secret > cluster.key
      objstore-node cluster status
    """  # noqa: D301 - what click reads


@cluster.command(help=_HELP_OF_THE_KEY, short_help="Make the secret that nodes know each other by.")
def secret() -> None:
    """See the help."""
    from objstore.cluster.peers.secret import new_secret  # noqa: PLC0415 - see the module docstring

    _close_to_others()
    click.echo(new_secret(os.urandom(32)).text)


@cluster.command(help=_HELP_OF_STATUS, short_help="Show all nodes, and who does not answer.")
@node_options
def status(config: Path | None, *, is_json: bool, **given: str | None) -> int:
    """See the help."""
    from objstore.cli.cluster import status as told  # noqa: PLC0415
    from objstore.membership.redundancy import line_of  # noqa: PLC0415

    try:
        views = told.ask_for_nodes(given, os.environ, config)
    except StartupError as refusal:
        return print_startup_error(refusal, "objstore-node cluster status finds no node to ask:")
    safety = told.ask_for_safety(given, os.environ, config)
    warnings = told.ask_for_policy_warnings(given, os.environ, config)
    warned = [line for warning in warnings for line in warning.lines()]
    level = told.ask_for_level(given, os.environ, config)
    lines = [*told.lines_of(views), *told.level_lines(level, views), *warned]
    lines += [line_of(safety)] if safety else []
    if is_json:
        echo_json(told.json_of(views, safety, warnings, level))
    for line in [] if is_json else lines:
        echo(line)
    return 0 if all(view.state in {"self", "alive"} for view in views) else 1


@cluster.command(help=_HELP_OF_CHECK, short_help="Verify that everything is there and whole.")
@node_options
def check(config: Path | None, *, is_json: bool, **given: str | None) -> int:
    """See the help."""
    from objstore.cli.cluster.check import check_cluster, json_of  # noqa: PLC0415

    try:
        result = check_cluster(given, os.environ, config)
    except StartupError as refusal:
        return print_startup_error(refusal, "objstore-node cluster check can say nothing:")
    if is_json:
        echo_json(json_of(result))
    for line in [] if is_json else result.lines():
        echo(line)
    return 0 if result.is_whole else 1


def _change(
    config: Path | None, given: Mapping[str, str | None], *, is_json: bool, **wish: str | int
) -> int:
    """Ask for a change, or what it would be, and show the answer."""
    from objstore.cli.cluster.changes import ask_for_change, plan_lines  # noqa: PLC0415

    try:
        text, outlook = ask_for_change(given, os.environ, config, wish)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was changed:")
    for line in [text] if is_json else plan_lines(outlook):
        click.echo(line)
    return 0


@cluster.command(
    help=_HELP_OF_PLAN, short_help="Show which nodes hold data, and what a change would move."
)
@click.option("--add", default="", metavar="NODE", help="What if this node held data?")
@click.option("--drain", default="", metavar="NODE", help="What if this node gave its data away?")
@node_options
def plan(config: Path | None, *, is_json: bool, add: str, drain: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, add=add, drain=drain, is_trial=True)


@cluster.command(help=_HELP_OF_ADD, short_help="Let a node hold data.")
@click.argument("node", default="all")
@node_options
def add(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, add=node)


@cluster.command(help=_HELP_OF_DRAIN, short_help="Move all data away from a node.")
@click.argument("node")
@node_options
def drain(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, drain=node)


@cluster.command(help=_HELP_OF_REMOVE, short_help="Give up on a node that will not come back.")
@click.argument("node")
@node_options
def remove(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, drain=node, is_gone=True)


@cluster.command(help=_HELP_OF_PACE, short_help="Let data move faster or slower.")
@click.argument("percent", type=click.IntRange(0, 100))
@node_options
def pace(config: Path | None, *, is_json: bool, percent: int, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, pace=percent)


@cluster.command(help=_HELP_OF_STOP, short_help="Move no data until `cluster pace` says so.")
@node_options
def stop(config: Path | None, *, is_json: bool, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, pace=0)


for _command in (backup, restore, recover):
    cluster.add_command(_command)


def _close_to_others() -> None:
    """Take the file that the shell made for this output away from other users."""
    try:
        output = sys.stdout.fileno()
        if stat.S_ISREG(os.fstat(output).st_mode):
            os.fchmod(output, 0o600)
    except OSError:  # no descriptor, or a file of somebody else: the start says so
        return
