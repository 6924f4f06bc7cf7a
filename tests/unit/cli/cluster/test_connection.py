"""`cluster` commands against a node on a real socket: their output, and what they claim after a failure."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from objstore.cli.cluster.commands import cluster
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.peers.secret import new_secret
from objstore.health.diagnosis import PROBLEMS, Diagnosis
from objstore.health.fault_tolerance import FAULT_TOLERANCE
from objstore.health.node_loss_verdict import SAFETY, Redundancy
from objstore.jobs.heal_progress import HEALING, HealingStatus
from objstore.jobs.healing.rebalance_progress import MoveProgress
from objstore.model.errors import InvalidArgument, Unavailable
from objstore.model.reports.fault_tolerance import FaultTolerance, LossLimit, LossLimits
from objstore.node_management.changes.requests import CHANGE, Outlook
from objstore.node_management.recovery.command import RECOVER_CLUSTER, RecoveryReport
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.rpc.router import Router
from tests.kit.fakes.peer_nodes import listening, node


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a command against a router, and returns its exit code and output."""
    secret = tmp_path / "cluster.key"
    secret.write_text(new_secret(bytes([1]) * 32).text)

    async def against(router, words):
        async with listening(node("a", now_ms=SystemClock().now()), router) as (address, _):
            words = [*words, "--peer-address", address, "--cluster-secret-file", str(secret)]
            done = await asyncio.to_thread(
                CliRunner().invoke, cluster, words, standalone_mode=False
            )
        return done.return_value, done.output

    return lambda router, *words: asyncio.run(against(router, words))


@pytest.mark.parametrize(
    ("error", "code", "text"),
    [
        (InvalidArgument("x is not a node"), 2, "Nothing was changed"),
        (None, 2, "is still starting"),
        (Unavailable("etcd did not respond"), 3, "may have been applied"),
        (RuntimeError("a bug"), 3, "may have been applied"),
    ],
)
def test_failed_command_prints_nothing_was_changed_only_if_it_cannot_have_been_applied(
    run, error, code, text
):
    async def fail(_request):
        raise error

    router = Router()
    if error is not None:
        router.register(CHANGE, fail)
    exit_code, output = run(router, "drain", "x")
    assert (exit_code, text in output) == (code, True), output
    assert ("Nothing was changed" in output) == (code == 2)


def test_status_of_a_starting_node_says_what_its_startup_is_waiting_for(run):
    async def views(_request):
        return [
            NodeView(address="a:1", state="self", node_id="a", version="1.1"),
            NodeView(address="b:1", state="alive", node_id="b", version="1.0"),
        ]

    router, readiness = Router(), Readiness()
    readiness.step = "waiting for etcd"
    router.register(VIEWS, views)
    Diagnosis(readiness).serve(SimpleNamespace(address="a:1", others=(), router=router))
    code, output = run(router, "status")
    versions, problem, *_, verdict = output.splitlines()[3:]
    assert code == 1
    assert versions.startswith("WARNING: nodes run different versions (1.0, 1.1)")
    assert problem == "NOT READY a:1: starting: waiting for etcd"
    assert "Fault tolerance is unknown" in verdict
    assert "could not be checked" not in output
    document = json.loads(run(router, "status", "--json")[1])
    assert document["safety"] is None
    assert document["problems"][0]["is_blocking"]


def test_a_slow_recovery_reports_progress(run, monkeypatch):
    lines = []
    monkeypatch.setattr("objstore.cli.cluster.recover._PROGRESS_S", 0.01)
    monkeypatch.setattr("objstore.cli.cluster.recover.echo", lambda line, err: lines.append(line))

    async def recover(command):
        step = "Checking etcd" if command.is_dry_run else "Recovering"
        while not any(line.startswith(step) for line in lines):  # noqa: ASYNC110 - the command runs elsewhere
            await asyncio.sleep(0.01)
        return RecoveryReport(source="a:1", items=1, not_heard=())

    router = Router()
    router.register(RECOVER_CLUSTER, recover)
    code, output = run(router, "recover", "--yes")
    assert (code, "etcd was rebuilt" in output) == (0, True)


def test_the_option_to_discard_drained_data_reaches_the_plan_and_the_recovery(run):
    async def recover(command):
        if not command.discards_drained_data:
            raise InvalidArgument("b:1 is drained")
        return RecoveryReport(source="a:1", items=1, not_heard=(), empty_partitions=1)

    router = Router()
    router.register(RECOVER_CLUSTER, recover)
    words = "recover", "--yes", "--without", "b:1"
    assert run(router, *words)[0] == 2
    assert run(router, *words, "--discard-drained-data")[0] == 1


@pytest.mark.parametrize("failing", [PROBLEMS, FAULT_TOLERANCE, HEALING, SAFETY])
def test_a_query_that_fails_on_an_older_node_is_not_counted_as_healthy(run, failing):
    async def fail(_request):
        raise Unavailable("it timed out")

    responses = [(VIEWS, []), (PROBLEMS, []), (SAFETY, Redundancy(catalogue=1, data=1))]
    router = responding(one for one in responses if one[0] is not failing)
    router.register(failing, fail)
    for words in (["status"], ["status", "--strict"], ["wait", "--timeout", "0"]):
        code, output = run(router, *words)
        assert (code, "could not be checked: it timed out" in output) == (1, True)


def test_wait_command_prints_what_it_is_waiting_for_until_the_cluster_is_healthy_and_balanced(
    run, monkeypatch
):
    monkeypatch.setattr("objstore.cli.cluster.wait._POLL_S", 0)
    safe = Redundancy(catalogue=1, data=1)
    steps = [
        ("down", safe, True),
        ("alive", safe, False),
        ("alive", Redundancy(catalogue=0, data=1), True),
    ]
    steps += [("alive", safe, True)]
    current = []

    async def safety(_request):
        current[:] = steps.pop(0) if len(steps) > 1 else steps[0]
        return current[1]

    async def views(_request):
        return [NodeView(address="b:1", state=current[0])]

    async def plan(_request):
        numbers = dict.fromkeys(("ring_version", "moves_bytes", "takes_s", "pace"), 1)
        return Outlook(scheme="", nodes=(), is_in_place=current[2], move=None, **numbers)

    router = Router()
    for method, handler in ((SAFETY, safety), (VIEWS, views), (CHANGE, plan)):
        router.register(method, handler)
    steps.insert(0, steps[0])
    assert run(router, "wait", "--timeout", "0") == (1, "Timed out: no response from b:1\n")
    code, output = run(router, "wait")
    offline, rebalance, redundancy, note, done = output.splitlines()
    assert (code, done) == (0, "The cluster is settled.")
    assert "repair" in note, "this node cannot report its repair queue"
    assert "b:1" in offline
    assert "rebalance" in rebalance
    assert "100% of the keys could fail" in redundancy


def responding(responses):
    router = Router()
    for method, response in responses:
        router.register(method, lambda _, response=response: asyncio.sleep(0, response))
    return router


@pytest.mark.parametrize(
    ("move", "listed", "result"),
    [
        ({"has_only_lost": True}, 1, "Data is lost"),
        ({"has_only_lost": True, "superseded": "version 1 of 'k'"}, 0, "Data is lost"),
        ({"has_only_lost": True}, 0, "Timed out"),
        ({"has_only_lost": True, "ring_version": 0}, 1, "Timed out"),
        ({}, 1, "Timed out"),
    ],
)
def test_wait_command_reports_data_loss_if_only_unrecoverable_objects_block_the_rebalance(
    run, move, listed, result
):
    numbers = dict.fromkeys(("ring_version", "moves_bytes", "takes_s", "pace"), 1)
    progress = MoveProgress(**{"ring_version": 1, "waiting": 1, "lost": 1} | move)
    router = responding(
        [
            (SAFETY, Redundancy(catalogue=1, data=1)),
            (VIEWS, []),
            (HEALING, HealingStatus(unrecoverable=listed)),
            (CHANGE, Outlook(scheme="", nodes=(), is_in_place=False, move=progress, **numbers)),
        ]
    )
    code, output = run(router, "wait", "--timeout", "0")
    assert (code, output.split(":")[0]) == (1, result)


@pytest.mark.parametrize("has_repairs", [True, False])
def test_wait_command_says_that_it_has_not_waited_for_repairs(run, has_repairs):
    numbers = dict.fromkeys(("ring_version", "moves_bytes", "takes_s", "pace"), 1)
    one = LossLimit(1, ("data",))
    limits = dict.fromkeys(
        ("no_data_loss", "reads", "writes"), LossLimits(nodes=one, drives=one, zones=None)
    )
    router = responding(
        [
            (SAFETY, Redundancy(catalogue=1, data=1)),
            (VIEWS, []),
            (FAULT_TOLERANCE, FaultTolerance(tolerance=1, is_lower_bound=has_repairs, **limits)),
            (CHANGE, Outlook(scheme="", nodes=(), is_in_place=True, move=None, **numbers)),
        ]
    )
    code, output = run(router, "wait", "--timeout", "0")
    assert (code, "does not wait for their repair" in output) == (0, has_repairs)


@pytest.mark.parametrize(
    ("plan", "options", "expected"),
    [
        ({}, [], (1, "only one node stores data")),
        ({}, ["--balanced"], (0, "cannot tolerate the loss of a node")),
        ({"is_shrunk": True}, [], (0, "cannot tolerate the loss of a node")),
        ({"is_shrunk": True, "unfinished": ("etcd is moving",)}, [], (1, "etcd is moving")),
    ],
)
def test_wait_command_accepts_a_small_cluster_only_if_the_operator_wants_it(
    run, plan, options, expected
):
    numbers = dict.fromkeys(("ring_version", "moves_bytes", "takes_s", "pace"), 1)
    state = {"are_shards_in_place": True, "is_in_place": "unfinished" not in plan}
    router = responding(
        [
            (SAFETY, Redundancy(catalogue=0, data=0, data_nodes=1)),
            (VIEWS, []),
            (CHANGE, Outlook(scheme="", nodes=(), move=None, **numbers, **state, **plan)),
        ]
    )
    code, output = run(router, "wait", "--timeout", "0", *options)
    assert code == expected[0]
    assert expected[1] in output


@pytest.mark.parametrize("is_in_place", [True, False])
def test_plan_for_adding_a_node_prints_the_same_estimate_whether_or_not_data_is_balanced_now(
    run, is_in_place
):
    numbers = {"ring_version": 1, "moves_bytes": 9_100_000, "takes_s": 0, "pace": 50}
    plan = Outlook(scheme="3 copies", nodes=(), is_in_place=is_in_place, move=None, **numbers)
    assert run(responding([(CHANGE, plan)]), "plan", "--add", "b")[1].splitlines()[1:] == [
        "this change moves 9.1 MB, which takes a few minutes at most with the throttle at 50%",
        "Nothing was changed.",
    ]
