"""The commands `objstore-node cluster ...`. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial, wraps
from pathlib import Path
from typing import Any, Final, Literal

import click

from objstore.cli.confirmation import confirm, will_ask, yes_option
from objstore.cli.errors import print_failure, print_startup_error
from objstore.cli.options import (
    DIRECTORY,
    PATH,
    command_group,
    duration,
    hidden_alias,
    json_option,
    peer_options,
    with_examples,
)
from objstore.cli.output import echo, echo_json, echo_response, restrict_output_file, with_store
from objstore.model.plural import counted
from objstore.model.startup import StartupError

__all__ = ["cluster", "finalize", "resolve"]


_CHANGE_EXIT_CODES = (
    "Exit code: 0 done; 2 nothing was changed; 3 the outcome is unknown, so repeat the command."
)
_Command = Callable[..., int]


_Node = tuple[Mapping[str, str | None], Mapping[str, str], Path | None]
"""What selects the node to connect to: the options, the environment and the settings file."""


def _on_node(failure: str = "", *, changes: bool = False) -> Callable[[_Command], _Command]:
    """Pass a command its node, and print its errors below the heading `failure`. A change may have an unknown outcome."""

    def decorate(function: _Command) -> _Command:
        @wraps(function)
        def run(config: Path | None, **options: Any) -> int:
            given = {name: options.pop(name) for name in ("peer_address", "cluster_secret_file")}
            try:
                return function((given, os.environ, config), **options)
            except StartupError as error:
                report = print_failure if changes else print_startup_error
                return report(error, failure or "Nothing was changed:")

        return peer_options(run)

    return decorate


def _cluster_command(
    group: click.Group, summary: str, text: str, *examples: str
) -> Callable[[Callable[..., int | None]], click.Command]:
    return group.command(short_help=summary, help=with_examples(text, examples))


def _print_result(result: object, lines: Iterable[str], *, is_json: bool) -> None:
    import msgspec  # noqa: PLC0415 - keeps --help fast

    for line in [msgspec.json.encode(result).decode()] if is_json else map(with_store, lines):
        click.echo(line)


cluster: Final = command_group(
    "cluster",
    "Manage a cluster of several nodes.\n\ndocs/cluster.md explains how to start and change a cluster, "
    "and docs/recovery.md how to recover one.",
    "cluster secret > cluster.key  # then, on each node:",
    "serve /mnt/a /mnt/b --address 0.0.0.0:9000 \\\n"
    "      --peer-address 10.0.0.1:9002 --join 10.0.0.1,10.0.0.2,10.0.0.3 \\\n"
    "      --cluster-secret-file cluster.key",
    "cluster status",
)


@_cluster_command(
    cluster,
    "Generate the cluster secret.",
    "Generate the secret that authenticates the nodes of a cluster.\n\n"
    "Run it once, and copy the file to every node. The secret gives full access to the cluster, so only the user that runs "
    "the server may read the file.\n\n"
    "To rotate the secret, append a new one to the file, copy the file to all nodes and restart them one at a time. Then "
    "delete the old secret from the file, copy the file to all nodes again and restart them again.",
    "cluster secret > cluster.key",
    "cluster secret >> cluster.key",
)
@json_option
def secret(*, is_json: bool) -> None:
    from objstore.cluster.peers.secret import new_secret  # noqa: PLC0415 - see the module docstring

    restrict_output_file()
    text = new_secret(os.urandom(32)).text
    echo_response({"secret": text}, [text], is_json=is_json)


@_cluster_command(
    cluster,
    "Show the nodes and their problems.",
    "Show the nodes of the cluster and its problems.\n\n"
    "The command gets the health report from one node. On the peer port, whose address it takes from the options, the "
    "environment or the settings file, it needs the cluster secret, and also works while the node is starting. With --url or "
    "--profile, it needs only keys with the permission objstore:GetCluster.\n\n"
    "Below the table it lists nodes that are not ready, settings and versions that differ, problems of etcd, a blocked "
    "rebalance, and policies that are not fully enforced. A summary then says which requests work, what one more "
    "failure would cost, and what to do. The last line says whether the cluster survives the loss of any one node, "
    "or of any two.\n\n"
    "Exit code: 0 all nodes respond and are ready, even if there are warnings; 1 some are not, reads or writes fail, or a "
    "check could not be made; 2 the node cannot be reached.",
    "cluster status --config /etc/objstore/objstore.toml",
    "cluster status --url http://10.0.0.1:9000 --strict",
    "cluster status --peer-address 10.0.0.1:9002 \\\n      --cluster-secret-file cluster.key --json",
)
@click.option(
    "--strict",
    is_flag=True,
    help="Also exit with 1 for unrecoverable objects, offline drives and other problems, as `status` does.",
)
@click.option(
    "--url", metavar="URL", help="S3 endpoint of any node, to use instead of its peer port."
)
@click.option("--profile", metavar="NAME", help="Use the keys of this AWS profile on the S3 port.")
@click.option(
    "--data",
    "key_directories",  # Under the name `data`, `suggest` would add it to commands that need the peer port.
    multiple=True,
    type=PATH,
    metavar="DIR",
    help="Use the root keys in this data directory on the S3 port (repeatable).",
)
@_on_node("objstore-node cluster status cannot reach a node:")
def status(target: _Node, *, is_json: bool, strict: bool, **endpoint: object) -> int:
    from objstore.cli.cluster.status import ask_for_status, print_status, status_on_s3_port  # noqa: PLC0415

    endpoint["data"] = endpoint.pop("key_directories")
    if any(endpoint.values()):
        invoke = click.get_current_context().invoke
        return int(
            invoke(status_on_s3_port, config=target[2], is_json=is_json, strict=strict, **endpoint)
        )
    return print_status(ask_for_status(*target), is_json=is_json, is_strict=strict)


@_cluster_command(
    cluster,
    "Wait until the cluster is healthy and balanced.",
    "Wait until all nodes are ready, the objects and the catalog are balanced, and the cluster can tolerate the loss "
    "of one node.\n\n"
    "Run it between the steps of an upgrade, a replacement or a drain. It prints what it is waiting for. With tolerance 2, it "
    "waits until two nodes can be lost.\n\n"
    "A cluster of one or two nodes, without a witness, cannot tolerate the loss of a node. If you have drained it to that size, "
    "the command does not wait for that. Otherwise it waits for more nodes, unless you add --balanced.\n\n"
    "It does not wait for the repair of objects that were written during an outage, and prints a note if repairs may be left.\n\n"
    "Exit code: 0 that state was reached; 1 the timeout expired, or `scrub list` has unrecoverable objects; 2 the settings "
    "are invalid.",
    "cluster wait --timeout 10m",
    "cluster wait --balanced",
)
@click.option(
    "--timeout",
    type=duration(),
    help="Give up after this time.  [default: never]",
)
@click.option(
    "--balanced",
    is_flag=True,
    help="Return even if no node can be lost, as in a cluster of one or two nodes.",
)
@_on_node("objstore-node cluster wait could not run:")
def wait(target: _Node, *, is_json: bool, timeout: float | None, balanced: bool) -> int:
    from objstore.cli.cluster.wait import wait_until_settled  # noqa: PLC0415

    def report(reason: str) -> None:
        click.echo(f"Waiting: {with_store(reason)}", err=True)

    state = wait_until_settled(*target, timeout, report, is_balance_enough=balanced)
    reason = state.reason
    for note in state.notes:
        click.echo(with_store(note), err=True)
    if is_json:
        echo_json(json.dumps({"is_settled": not reason, "reason": reason}))
    else:
        failure = "Data is lost" if state.is_data_loss else "Timed out"
        echo(f"{failure}: {with_store(reason)}" if reason else "The cluster is settled.")
    return 1 if reason else 0


@_cluster_command(
    cluster,
    "Verify all metadata and data.",
    "Verify the metadata and the object data on all nodes.\n\n"
    "Compares the catalog replicas, reads every shard and verifies its checksum. It names the objects that cannot be read. It "
    "changes nothing, and can run under load.\n\n"
    "Exit code: 0 no damage; 1 damage was found; 2 the check could not run.",
    "cluster check --config /etc/objstore/objstore.toml",
)
@_on_node("objstore-node cluster check could not run:")
def check(target: _Node, *, is_json: bool) -> int:
    from objstore.cli.cluster.check import check_cluster, print_check  # noqa: PLC0415

    result = check_cluster(*target)
    return print_check(result, is_json=is_json)


def _change(target: _Node, *, is_json: bool, **request: str | int) -> int:
    """Send a change request (add, drain, remove, throttle) or its dry run, print the rebalance plan, and return the exit code."""
    from objstore.cli.cluster.changes import ask_for_change, plan_lines  # noqa: PLC0415

    text, outlook = ask_for_change(*target, request)
    is_proposal = bool(request.get("is_trial") and (request.get("add") or request.get("drain")))
    for line in [text] if is_json else plan_lines(outlook, is_proposal=is_proposal):
        click.echo(line if is_json else with_store(line))
    if not is_json and outlook.is_in_place and not outlook.pace:
        echo(with_store("The next rebalance waits for `objstore-node cluster resume`."), err=True)
    return 0


@_cluster_command(
    cluster,
    "Show data distribution, or preview a change.",
    "Show each node's share of the data and the progress of the rebalance. The data is balanced when the objects and the "
    "catalog are where the current nodes call for them.\n\n"
    "With --add or --drain, show how much data that change would move, and whether the store would survive less or take more "
    "space. Nothing is changed. NODE is an address or an ID from "
    "`cluster status`. The duration is an estimate.",
    "cluster plan",
    "cluster plan --drain 10.0.0.3",
)
@click.option("--add", default="", metavar="NODE", help="Preview adding this node.")
@click.option("--drain", default="", metavar="NODE", help="Preview draining this node.")
@_on_node("No plan was computed:")
def plan(target: _Node, *, is_json: bool, add: str, drain: str) -> int:
    return _change(target, is_json=is_json, add=add, drain=drain, is_trial=True)


@_cluster_command(
    cluster,
    "Add a node to data placement.",
    "Add a node to data placement, and rebalance its share of the data to it.\n\n"
    "A cluster's initial nodes store data automatically, but a node that joins later stores none until you add it. Without "
    "NODE, the command adds all nodes that are waiting or drained.\n\n"
    f"{_CHANGE_EXIT_CODES}",
    "cluster plan --add 10.0.0.4",
    "cluster add 10.0.0.4",
)
@click.argument("node", default="all")
@_on_node(changes=True)
def add(target: _Node, *, is_json: bool, node: str) -> int:
    return _change(target, is_json=is_json, add=node)


@_cluster_command(
    cluster,
    "Move all data off a node.",
    "Move all data off a node, while reads and writes continue.\n\n"
    "The catalog replicas and the etcd member of the node move too. `cluster plan` shows the progress. When `cluster wait` "
    "returns, stop the node and run `cluster remove`. `cluster add` undoes a drain.\n\n"
    f"{_CHANGE_EXIT_CODES}",
    "cluster drain 10.0.0.3",
)
@click.argument("node")
@_on_node(changes=True)
def drain(target: _Node, *, is_json: bool, node: str) -> int:
    return _change(target, is_json=is_json, drain=node)


@_cluster_command(
    cluster,
    "Remove a drained or broken node.",
    "Remove a drained or broken node. The data of a broken node is rebuilt on the others.\n\n"
    "The node no longer counts in any quorum. If it ran an etcd member, another node takes that role. The command fails if "
    "etcd has no quorum, or if the cluster still needs the node. A running node can be removed only when its drain has "
    "finished. `cluster add` adds a removed node again.\n\n"
    f"{_CHANGE_EXIT_CODES}",
    "cluster remove 10.0.0.3",
)
@click.argument("node")
@click.option(
    "--discard-data",
    is_flag=True,
    help="Give up the objects that cannot be read without the node. Use it only if that node's drives are lost.",
)
@yes_option
@_on_node(changes=True)
def remove(target: _Node, *, is_json: bool, node: str, discard_data: bool) -> int:
    confirm(f"The cluster stops using the data on {node}, and rebuilds it from the other nodes.")
    return _change(target, is_json=is_json, drain=node, is_gone=True, discards_data=discard_data)


@cluster.command(
    help="The former name of `job throttle`. It uses the peer port if one is configured.",
    hidden=True,
)
@click.argument("percent", metavar="PERCENT", type=click.IntRange(0, 100))
@_on_node(changes=True)
def throttle(target: _Node, *, is_json: bool, percent: int) -> int:
    from objstore.cli.admin import jobs  # noqa: PLC0415
    from objstore.cli.cluster.connection import node_settings  # noqa: PLC0415

    node = node_settings(*target)
    if node.peer_address or node.cluster_secret_file:
        return _change(target, is_json=is_json, pace=percent)
    invoke = click.get_current_context().invoke
    return int(invoke(jobs.throttle, percent=percent, config=target[2], is_json=is_json))


@_cluster_command(
    cluster,
    "Pause the rebalance.",
    "Pause the rebalance after the objects in flight. `cluster resume` continues it.",
    "cluster pause",
)
@_on_node(changes=True)
def pause(target: _Node, *, is_json: bool) -> int:
    return _change(target, is_json=is_json, pace=0)


@_cluster_command(
    cluster,
    "Continue a paused rebalance.",
    "Continue a paused rebalance, at the default throttle of 50. If it is not paused, its throttle stays.",
    "cluster resume",
)
@_on_node(changes=True)
def resume(target: _Node, *, is_json: bool) -> int:
    from objstore.cli.cluster.changes import ask_for_change  # noqa: PLC0415
    from objstore.jobs.healing.throttle import THROTTLE_DEFAULT  # noqa: PLC0415

    _, outlook = ask_for_change(*target, {"is_trial": True})
    return _change(target, is_json=is_json, pace=outlook.pace or THROTTLE_DEFAULT)


control_store: Final = command_group(
    "control-store",
    "Save or load the control store, without objects.",
    "cluster control-store save cluster.bak",
)
cluster.add_command(control_store)


@_cluster_command(
    control_store,
    "Save the control store to a file.",
    "Back up the control store to FILE: buckets, users, keys, settings, drives and rings.\n\n"
    "FILE holds no objects. To back up the whole cluster, run `objstore-node backup --to FOLDER` with the same options.\n\n"
    "Every node mirrors the control store, so you need FILE only if all mirrors are lost or damaged. Its secrets are "
    "encrypted with the cluster secret, so keep a copy of that too. Master keys are in plaintext, unless a KMS secret key or "
    "Vault protects them.",
    "cluster control-store save cluster.bak",
)
@click.argument("file", type=PATH)
@_on_node("No backup was created:")
def save(target: _Node, *, file: Path, is_json: bool) -> int:
    from objstore.cli.cluster import control_store_backup as saving  # noqa: PLC0415 - keeps --help fast

    saved, is_own = saving.save_control(*target, file)
    lines = [f"Saved {counted(len(saved.items), 'record')} of cluster {saved.cluster} to {file}"]
    if is_own:
        lines.append(
            "etcd does not respond, so the backup comes from this node's mirror and may lack recent changes."
        )
    _print_result(saving.summary_of(saved, is_own=is_own), lines, is_json=is_json)
    return 0


@_cluster_command(
    control_store,
    "Load a saved control store on a node.",
    "Restore a node's mirror of the control store from FILE, if no node has one any more.\n\n"
    "Stop the node first; DIR is any of its directories. Then start all nodes and run `cluster recover`, which rebuilds etcd "
    "from the mirror. Changes made after the backup are lost. A mirror that is at least as recent as FILE is not replaced.\n\n"
    "To restore a backup from `objstore-node backup`, use `objstore-node restore`.",
    "cluster control-store load cluster.bak /mnt/a",
)
@json_option
@click.argument("file", type=PATH)
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@yes_option
def load(*, file: Path, directory: Path, is_json: bool) -> int:
    from objstore.cli.cluster import control_store_backup as saving  # noqa: PLC0415 - keeps --help fast
    from objstore.etcd.recovery.mirror_restore import restore_copy  # noqa: PLC0415

    confirm(
        f"This replaces the control store in {directory}. Changes made after {file} was saved are lost."
    )
    try:
        saved = restore_copy(file, directory)
    except StartupError as error:
        return print_startup_error(error, "Nothing was changed:")
    lines = [
        f"Restored the control store in {directory} to its state at {saving.time_of(saved.at)}",
        "Next step: start all nodes, then run `objstore-node cluster recover`.",
    ]
    _print_result(saving.summary_of(saved, is_own=True), lines, is_json=is_json)
    return 0


@_cluster_command(
    cluster,
    "Restore service after losing most nodes or etcd.",
    "Restore service after etcd or the catalog has permanently lost its majority.\n\n"
    "Start every surviving node first, even if it cannot finish its startup. Turn the lost nodes off, and list each with "
    "--without.\n\n"
    "The command prints its plan and what may be missing before it acts. It rebuilds etcd from the newest copy on any node. "
    "Each metadata partition without a majority continues from its most advanced surviving replica; the lost nodes are then "
    "removed, and can return only with new directories. If a recovery is interrupted, repeat the same command.\n\n"
    "The command refuses to give up a drained node that still has data which the other nodes lack. Start that node again and "
    "let the drain finish.\n\n"
    "Exit code: 0 nothing is missing; 1 something may be missing, as printed; 2 nothing was changed; 3 interrupted.",
    "cluster recover --config /etc/objstore/objstore.toml",
    "cluster recover --without 10.0.0.2 --without 10.0.0.3 --dry-run",
)
@click.option(
    "--without", multiple=True, metavar="HOST:PORT", help="A permanently lost node (repeatable)."
)
@click.option(
    "--discard-drained-data",
    is_flag=True,
    help="Give up the data that a drained node in --without still has. Use it only if that node's drives are lost.",
)
@click.option("--dry-run", is_flag=True, help="Print the plan and what may be missing, and stop.")
@yes_option
@_on_node("Nothing was recovered:", changes=True)
def recover(
    target: _Node,
    *,
    without: tuple[str, ...],
    discard_drained_data: bool,
    dry_run: bool,
    is_json: bool,
) -> int:
    from objstore.cli.cluster.connection import dial_node  # noqa: PLC0415
    from objstore.cli.cluster.recover import result_lines, run_recovery, show_plan  # noqa: PLC0415
    from objstore.node_management.recovery.command import RecoverCommand  # noqa: PLC0415

    command = RecoverCommand(without, dry_run, discard_drained_data)
    show = partial(click.echo, err=is_json)
    recovery = partial(run_recovery, command=command, show=show)
    if will_ask() and not dry_run:  # A connection would time out during the question.
        dial_node(*target, partial(show_plan, command=command, show=show))
        confirm("A recovery cannot be undone.")
    report = dial_node(*target, recovery)
    _print_result(report, result_lines(report), is_json=is_json)
    return 0 if report.is_complete else 1


@_cluster_command(
    cluster,
    "Resolve conflicts after a rollback of etcd.",
    "Resolve conflicts after a rollback of etcd.\n\n"
    "If etcd is restored to an older state, the nodes write the lost changes back by themselves. They need a decision only "
    "for a bucket, IAM record or ring that was changed differently before and after the rollback. Without --keep, the command "
    "lists these records. If two different buckets have the same name, the one that is not chosen is kept as "
    "NAME-conflict-ID.\n\n"
    "Exit code: 0 no conflict is left; 1 there are conflicts; 2 nothing was changed; 3 the outcome is unknown, so repeat the "
    "command.",
    "cluster resolve",
    "cluster resolve --keep mirror",
)
@click.option(
    "--keep",
    type=click.Choice(["mirror", "etcd"]),
    help="The version to keep: `mirror` is from before the rollback, `etcd` was written after it.",
)
@yes_option
@_on_node(changes=True)
def resolve(target: _Node, *, keep: Literal["mirror", "etcd"] | None, is_json: bool) -> int:
    from objstore.cli.cluster.connection import call_node  # noqa: PLC0415
    from objstore.etcd.recovery.rollback_repair import RESOLVE  # noqa: PLC0415

    if keep is not None:
        confirm(
            f"This keeps the {keep} version of each conflicting record, and discards the other."
        )
    result = call_node(*target, RESOLVE, keep)
    lines = _conflict_lines(result.conflicts, is_resolved=result.is_resolved)
    _print_result(result, lines, is_json=is_json)
    return 1 if result.conflicts and not result.is_resolved else 0


def _conflict_lines(conflicts: Sequence[str], *, is_resolved: bool) -> Iterator[str]:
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


@_cluster_command(
    cluster,
    "Finish a rolling upgrade (irreversible).",
    "Finish a rolling upgrade: raise the cluster feature level to the highest one that this version supports.\n\n"
    "Buckets that are created afterwards are spread over all nodes. Older versions can no longer start, so you cannot roll "
    "back afterwards. The command fails while a node runs an older version, even if that node is offline. It is safe to "
    "repeat.\n\n"
    "Exit code: 0 the cluster is at the highest level; 2 nothing was changed; 3 the outcome is unknown.",
    "cluster finalize --config /etc/objstore/objstore.toml",
)
@yes_option
@_on_node(changes=True)
def finalize(target: _Node, *, is_json: bool) -> int:
    from objstore.cli.cluster.connection import call_node  # noqa: PLC0415
    from objstore.cluster.feature_level import FINALIZE  # noqa: PLC0415

    confirm("Afterwards, older versions can no longer start, so you cannot roll back.")
    result = call_node(*target, FINALIZE, None)
    line = f"Feature level is already {result.level}."
    if result.level != result.previous:
        line = f"Feature level raised from {result.previous} to {result.level}; older versions can no longer start."
    _print_result(result, [line], is_json=is_json)
    return 0


cluster.add_command(hidden_alias(throttle, "pace"))
cluster.add_command(hidden_alias(pause, "stop"))
cluster.add_command(hidden_alias(save, "backup"))
cluster.add_command(hidden_alias(load, "restore"))
