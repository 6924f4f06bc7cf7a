"""The commands `objstore-node cluster ...`. Only what their help needs is imported here."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

import click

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
_HELP_OF_BACKUP = """Save in FILE what the nodes agree on: buckets, users, keys, settings, drives, and where data is placed.

Objects are not in it: they are on several machines. Each node has a copy of this, so FILE is needed only where all of them are
lost, or damaged. Secrets are in it as they are in the store, sealed: they open with the cluster secret, so save that, too.

\b
Examples:
  objstore-node cluster backup cluster.bak
  objstore-node cluster backup cluster.bak --config /etc/objstore.toml --json
"""
_HELP_OF_RESTORE = """Make a node's copy of what all agree on from FILE, where no node has one any more.

The node does not run, DIR is its first directory. Then start all nodes, and `cluster recover` begins etcd anew with that. What
was made or changed after the backup is not known. A copy that knows as much is left as it is.

\b
Example:
  objstore-node cluster restore cluster.bak /mnt/a
"""
_HELP_OF_RECOVER = """Begin etcd anew, where it is lost for good, with what the nodes know.

Start all nodes that there are, also those that wait for etcd. Whatever was acknowledged is in the copy of a node, so each has to
answer; one that is lost for good is named with --without. It is refused where etcd answers, or can be had back. The node that is
asked runs the new etcd, and the others join. Everything that exists can be read and written meanwhile.

Exit code: 0 nothing is missing; 1 something may be, which is named; 2 nothing was changed.

\b
Examples:
  objstore-node cluster recover --config /etc/objstore.toml
  objstore-node cluster recover --without 10.0.0.3:9002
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


_Command = Callable[..., int]


def _asking(command: _Command) -> _Command:
    """Give a command the options that name the node to ask."""
    for option in (
        click.option("--json", "is_json", is_flag=True, help="One JSON document, for programs."),
        click.option(
            "--config",
            type=click.Path(path_type=Path, readable=False),
            metavar="FILE",
            help="The settings file of the server.  [env OBJSTORE_CONFIG]",
        ),
        click.option(
            "--cluster-secret-file",
            type=click.Path(readable=False),
            metavar="PATH",
            help="The file that all nodes have.",
        ),
        click.option("--peer-address", metavar="HOST:PORT", help="The node to ask."),
    ):
        command = option(command)
    return command


@cluster.command(help=_HELP_OF_STATUS, short_help="Show all nodes, and who does not answer.")
@_asking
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
@_asking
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
@_asking
def plan(config: Path | None, *, is_json: bool, add: str, drain: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, add=add, drain=drain, is_trial=True)


@cluster.command(help=_HELP_OF_ADD, short_help="Let a node hold data.")
@click.argument("node", default="all")
@_asking
def add(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, add=node)


@cluster.command(help=_HELP_OF_DRAIN, short_help="Move all data away from a node.")
@click.argument("node")
@_asking
def drain(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, drain=node)


@cluster.command(help=_HELP_OF_REMOVE, short_help="Give up on a node that will not come back.")
@click.argument("node")
@_asking
def remove(config: Path | None, *, is_json: bool, node: str, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, drain=node, is_gone=True)


@cluster.command(help=_HELP_OF_PACE, short_help="Let data move faster or slower.")
@click.argument("percent", type=click.IntRange(0, 100))
@_asking
def pace(config: Path | None, *, is_json: bool, percent: int, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, pace=percent)


@cluster.command(help=_HELP_OF_STOP, short_help="Move no data until `cluster pace` says so.")
@_asking
def stop(config: Path | None, *, is_json: bool, **given: str | None) -> int:
    """See the help."""
    return _change(config, given, is_json=is_json, pace=0)


@cluster.command(help=_HELP_OF_BACKUP, short_help="Save what the nodes agree on.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@_asking
def backup(config: Path | None, *, file: Path, is_json: bool, **given: str | None) -> int:
    """See the help."""
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415

    try:
        saved, is_own = saving.save_control(given, os.environ, config, file)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was saved:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=is_own))
        return 0
    click.echo(f"{len(saved.items)} items of cluster {saved.cluster} are in {file}")
    if is_own:
        click.echo("etcd does not answer: this is what the node that was asked knows")
    return 0


@cluster.command(help=_HELP_OF_RESTORE, short_help="Give a node its copy back from a backup.")
@click.option("--json", "is_json", is_flag=True, help="One JSON document, for programs.")
@click.argument("file", type=click.Path(path_type=Path, readable=False))
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path, readable=False))
def restore(*, file: Path, directory: Path, is_json: bool) -> int:
    """See the help."""
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415

    try:
        saved = saving.restore_copy(file, directory)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was changed:")
    if is_json:
        click.echo(saving.json_of(saved, is_own=True))
        return 0
    click.echo(f"{directory} knows what the cluster agreed on at {saving.time_of(saved.at)}")
    click.echo("now start all nodes, and then: objstore-node cluster recover")
    return 0


@cluster.command(help=_HELP_OF_RECOVER, short_help="Begin etcd anew, where it is lost for good.")
@click.option("--without", multiple=True, metavar="HOST:PORT", help="A node that is lost for good.")
@_asking
def recover(
    config: Path | None, *, without: tuple[str, ...], is_json: bool, **given: str | None
) -> int:
    """See the help."""
    from objstore.cli.cluster import backup as saving  # noqa: PLC0415

    try:
        recovered = saving.ask_for_recovery(given, os.environ, config, without)
    except StartupError as refusal:
        return print_startup_error(refusal, "nothing was recovered:")
    for line in [saving.json_of(recovered)] if is_json else saving.recovery_lines(recovered):
        click.echo(line)
    return 1 if recovered.not_heard or recovered.backup_at else 0


def _close_to_others() -> None:
    """Take the file that the shell made for this output away from other users."""
    try:
        output = sys.stdout.fileno()
        if stat.S_ISREG(os.fstat(output).st_mode):
            os.fchmod(output, 0o600)
    except OSError:  # no descriptor, or a file of somebody else: the start says so
        return
