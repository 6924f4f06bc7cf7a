"""Runs a plan of `membership_plans` on real nodes, as an operator would, and checks the cluster during and after each step.

    * While a majority of the data nodes is up, CreateBucket succeeds again, and object requests never fail.
    * A failed join leaves the voters as they were, and no learner.
    * A node with an unfit etcd names a version, and runs its member once that version is installed.
    * No member panics, no member is taken for damaged, and no log advises `cluster recover` while a majority is up.

A killed node and a refused version can remain for the following steps, which can reach two documented limits. With two of five
nodes down, a partition can lack its quorum, which CreateBucket needs too, so only PutBucketTagging is required. If refused
versions cost etcd its quorum, no node can start or fail over, so requests are required again only after the advised
version is installed.
"""

from __future__ import annotations

import re
import socket
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from objstore.etcd.initial_members import MEMBER_OFFSET
from objstore.health.node_loss_verdict import SAFETY
from objstore.node_management.changes.requests import CHANGE, ChangeRequest
from tests.kit.clients.steady_client import SteadyClient
from tests.kit.machines.etcd_cluster import EtcdCluster, Members
from tests.kit.machines.membership_plans import NEWEST, OLDEST, Plan
from tests.kit.waiting import wait_until

__all__ = ["MembershipSequence"]

_TIMEOUT_S: Final = 90.0
_POLL_S: Final = 0.4
_VOTERS: Final = {1: {1}, 2: {1, 2}, 3: {3}, 4: {3}, 5: {5}}
"""By the number of data nodes."""
_DEFAULT_RETRIES: Final = Config(proxies={})
_CRASH: Final = re.compile(r".*(panic|fatal error|etcd_ended.*code\W+2\b|etcd_member_rebuilt).*")
"""A Go program exits with 2 after a panic."""
_REMOVED_MEMBER: Final = re.compile(r".*failed to find local ID in cluster members.*")
"""The only accepted panic: that of a member which gets a request between its removal and its exit."""
_RECOVERY_ADVICE: Final = re.compile(r".*cluster recover.*")
_SYMPTOMS: Final = {
    "busy port": "cannot be used",
    "unfit version": "install etcd",
    "etcd exits": "etcd exits",
}


class MembershipSequence:
    """`history` says what has been done, for a failure message."""

    def __init__(self, cluster: EtcdCluster, seed: int) -> None:
        self.history: list[str] = []
        self._cluster = cluster
        self._rng = Random(seed)
        self._client = SteadyClient(
            lambda node: cluster.client(node, config=_DEFAULT_RETRIES), "objects", Random(seed)
        )
        self._data: set[int] = set()
        """The data nodes."""
        self._down: set[int] = set()
        self._lost: set[int] = set()
        """The data nodes that are down and never return."""
        self._unfit: set[int] = set()
        """The running nodes whose etcd version is refused."""
        self._voters: frozenset[int] = frozenset()
        self._is_serving = False
        self._numbers = iter(cluster.nodes)
        self._buckets = count()
        self._checked: dict[int, int] = defaultdict(int)
        """How much of each node's log has been checked."""
        self._seeds: dict[int, str] = {}

    def play(self, plan: Plan) -> None:
        founders = [next(self._numbers) for _ in range(plan.nodes)]
        self._data.update(founders)
        for node in founders:
            self._cluster.install(node, plan.minor)
            self._start(node)
        for node in founders:
            self._await_ready(node)
        self._client.connect(0).create_bucket(Bucket=self._client.bucket)
        self._change(pace=100)
        with self._client:
            self._check()
            for kind, *arguments in plan.steps:
                self._note(f"STEP {kind} {', '.join(arguments)}")
                getattr(self, kind)(*arguments)
                self._check()
            self._note("END")
            self._heal()
            self._client.read_all()
        self._client.raise_failure()
        self._check_logs()

    # --- steps

    def join(self) -> None:
        self._remove_lost()
        if not self._has_quorum(self._down | self._unfit):
            self._heal()
        node = self._new_node()
        self._start(node)
        self._await_ready(node)
        self._add(node)

    def failed_join(self, cause: str, ending: str) -> None:
        self._heal()
        cluster, voters, node = self._cluster, self._voters, self._new_node()
        fitting = cluster.installed[node]
        # A fifth node also makes the fourth join etcd. That join is separate, and may succeed.
        outcomes = [voters, self._data.copy()] if len(self._data) == 4 else [voters]
        with ExitStack() as fault:
            self._prepare_fault(node, cause, fault)
            self._start(node)
            if len(self._data) >= 3:
                self._await_ready(node)
                self._add(node)
            self._await_failure(node, cause)
            self._check_service()
            if cause == "node killed" or ending != "repaired":
                self._take_down(node, cluster.power_off if node in self._down else cluster.stop)
            self._wait(
                self._members,
                f"the voters {outcomes} and no learner",
                lambda now: now and now.voters in outcomes and not now.learners,
            )
        if ending == "repaired":
            self._repair_join(node, cause, fitting)
        elif ending == "removed":
            self._remove(node)
        elif node in self._data:
            self._lost.add(node)
        else:
            self._down.discard(node)

    def drain(self) -> None:
        self._heal()
        node = self._pick(self._data)
        self._note(f"drain node {node}")
        self._change(drain=self._cluster.peer_address(node))
        self._await_redundancy(len(self._data) - 1)
        self._take_down(node, self._cluster.stop)
        self._remove(node)

    def remove_dead(self) -> None:
        self._remove_lost()
        if len(self._down) != 1 or self._unfit:
            self._heal()
            self._take_down(self._pick(self._data), self._cluster.power_off)
            self._check_service()
        self._remove(self._pick(self._down))

    def kill_node(self) -> None:
        """Kill a node, or two of five. Without a majority, start it again at once."""
        if self._down and len(self._voters) < 5:
            self._heal()
        node = self._pick(self._up)
        self._take_down(node, self._rng.choice((self._cluster.kill, self._cluster.power_off)))
        if not self._has_quorum(self._down):
            self._bring_up(node)
        elif len(self._voters - self._down - self._unfit) == 4 and len(self._voters) == 5:
            self._check_service()
            self._take_down(self._pick(self._up), self._cluster.power_off)

    def kill_etcd(self) -> None:
        if not self._has_quorum(self._down | self._unfit):
            self._heal()
        node = self._pick(self._voters - self._down - self._unfit)
        self._note(f"kill the etcd of node {node}")
        exits = self._cluster.log(node).count("etcd_ended")
        assert self._cluster.kill_etcd(node)
        self._wait(lambda: self._cluster.log(node).count("etcd_ended") > exits, "etcd's exit")
        self._check_service()
        self._await_member(node)

    def restart(self) -> None:
        for node in sorted(self._down - self._lost):
            self._bring_up(node)

    def upgrade(self) -> None:
        node = self._pick_by_version(min)
        self._change_version(node, self._cluster.installed[node] + 1)

    def upgrade_all(self) -> None:
        self._heal()
        minor = min(self._cluster.installed[node] for node in self._voters) + 1
        for node in self._rng.sample(sorted(self._data), len(self._data)):
            if self._cluster.installed[node] < minor:
                self._change_version(node, minor)
                self._heal()

    def skip_version(self) -> None:
        node = self._pick_by_version(min)
        self._change_version(node, self._cluster.installed[node] + self._rng.choice((2, 2, 3)))

    def roll_back(self) -> None:
        node = self._pick_by_version(max)
        self._change_version(node, self._cluster.installed[node] - self._rng.choice((1, 1, 2)))

    # --- joins

    def _new_node(self) -> int:
        node, minors = next(self._numbers), self._cluster.running_minors()[0]
        self._cluster.install(node, minors[self._pick(self._voters & minors.keys())])
        return node

    def _add(self, node: int) -> None:
        if len(self._data) >= 3:
            self._note(f"add node {node}")
            self._change(add=self._cluster.peer_address(node))
        else:
            self._wait(lambda: "node_admitted" in self._cluster.log(node), "the admission")
        self._data.add(node)

    def _prepare_fault(self, node: int, cause: str, fault: ExitStack) -> None:
        cluster = self._cluster
        if cause == "busy port":
            address = cluster.address(node)
            fault.enter_context(socket.create_server((address.host, address.port + MEMBER_OFFSET)))
        elif cause == "unfit version":
            minors, floor = cluster.running_minors()
            unfit = {m for m in cluster.programs if m < floor or m > min(minors.values()) + 1}
            cluster.install(node, self._pick(unfit))
        else:
            # A frozen node cannot promote its learner, so the kill always comes in the middle of the join.
            code = "exit 1" if cause == "etcd exits" else "kill -STOP $PPID"
            cluster.install(node, cluster.installed[node], before_start=code)

    def _await_failure(self, node: int, cause: str) -> None:
        """A node that is to be killed freezes, and counts as down from then on."""
        if cause == "node killed":
            stage = self._rng.choice(("learners", "started"))
            self._wait(
                self._members, "the learner", lambda now: now and node in getattr(now, stage)
            )
            self._down.add(node)
            return
        self._await_ready(node)
        self._wait(lambda: self._cluster.problems(node), cause, lambda t: _SYMPTOMS[cause] in t)
        self._client.exercise(node)

    def _repair_join(self, node: int, cause: str, fitting: int) -> None:
        if cause == "unfit version":
            self._follow_advice(node)
        else:
            self._cluster.install(node, fitting)
        if node in self._down:
            self._bring_up(node)
        if node not in self._data:
            self._add(node)

    # --- versions

    def _pick_by_version(self, extreme: Callable[..., int]) -> int:
        """Return a running voter with the oldest or the newest etcd."""
        if self._unfit or len(self._down) > 1 or not self._voters - self._down:
            self._heal()
        minors = {node: self._cluster.installed[node] for node in self._voters - self._down}
        return self._pick({node for node in minors if minors[node] == extreme(minors.values())})

    def _change_version(self, node: int, minor: int) -> None:
        cluster, minor = self._cluster, min(max(minor, OLDEST), NEWEST)
        minors, floor = cluster.running_minors()
        others = [cluster.installed[other] for other in self._voters - {node}]
        must_refuse = minor < floor or any(abs(minor - other) > 1 for other in others)
        is_steady = not self._down and floor == min(minors.values())
        must_run = is_steady and not must_refuse and minor <= floor + 1
        self._take_down(node, cluster.stop)
        cluster.install(node, minor)
        self._bring_up(node)
        if node in self._voters:
            is_refused = node in self._unfit
            assert is_refused or not must_refuse, f"3.{minor} runs beside {others}, at 3.{floor}"
            assert not (is_refused and must_run), f"3.{minor} is refused at 3.{floor}"

    def _follow_advice(self, node: int) -> None:
        minor = self._wait(lambda: self._cluster.advised_minor(node), "a version to install")
        assert f"install etcd 3.{minor}" in self._cluster.log(node)
        assert minor != self._cluster.installed[node], "the advised version is installed"
        self._note(f"install etcd 3.{minor} on node {node}, as advised")
        self._cluster.install(node, minor)

    # --- starting and stopping

    @property
    def _up(self) -> set[int]:
        return self._data - self._down

    def _has_quorum(self, absent: set[int]) -> bool:
        """etcd adds no member while one is down, so five data nodes can still have three voters."""
        groups = [self._data, self._voters] if len(self._data) == 5 else [self._data]
        return all(2 * len(nodes - absent) > len(nodes) for nodes in groups)

    def _start(self, node: int) -> None:
        self._note(f"start node {node} with etcd 3.{self._cluster.installed[node]}")
        seeds = ",".join(map(self._cluster.peer_address, sorted(self._up)))
        self._cluster.start(node, options=["--join", self._seeds.setdefault(node, seeds)])

    def _await_ready(self, node: int) -> None:
        self._wait(lambda: self._cluster.is_ready(node), f"node {node} to be ready")

    def _take_down(self, node: int, end: Callable[[int], None]) -> None:
        self._check_logs()
        self._down.add(node)
        self._direct_client()
        self._note(f"{end.__name__} node {node}")
        end(node)

    def _bring_up(self, node: int) -> None:
        cluster = self._cluster
        self._start(node)
        self._unfit.discard(node)
        if node in self._voters:
            self._wait(
                lambda: node in cluster.running_minors()[0] or cluster.advised_minor(node),
                f"the etcd of node {node}, or a version to install",
            )
            if cluster.advised_minor(node):
                self._note(f"node {node} runs without its member")
                self._unfit.add(node)
        if self._has_quorum(self._down - {node} | self._unfit):
            self._await_ready(node)
            if node in self._voters - self._unfit:
                self._await_member(node)
        self._check_logs()
        self._down.discard(node)
        self._direct_client()

    def _await_member(self, node: int) -> None:
        self._wait(lambda: self._cluster.has_serving_member(node), f"the member of node {node}")

    def _remove(self, node: int) -> None:
        self._note(f"remove node {node}")
        self._change(drain=self._cluster.peer_address(node), is_gone=True)
        for nodes in (self._data, self._down, self._lost):
            nodes.discard(node)

    def _remove_lost(self) -> None:
        if self._lost:
            self._heal()

    def _heal(self) -> None:
        """Bring the cluster to full redundancy."""
        if not (self._down or self._unfit):
            return
        self.restart()
        for node in sorted(self._unfit):
            self._follow_advice(node)
        for node in sorted(self._unfit):
            self._await_member(node)
            self._unfit.discard(node)
        for node in sorted(self._lost):
            self._remove(node)
        self._check()

    def _change(self, **request: Any) -> None:
        """Repeat a `cluster` command until it succeeds, as its error messages advise."""
        node = self._pick(self._up)
        self._wait(lambda: self._cluster.call(node, CHANGE, ChangeRequest(**request)), f"{request}")

    # --- checks

    def _direct_client(self) -> None:
        """Run the client if the cluster must serve it. After an outage, nodes get time to become ready."""
        was_serving, is_up = self._is_serving, self._has_quorum(self._down | self._unfit)
        self._is_serving = is_up and len(self._down & self._data) <= 1
        if self._is_serving and not was_serving:
            for node in self._up:
                self._await_ready(node)
        self._client.use(self._up if self._is_serving else ())

    def _check(self) -> None:
        self._check_service()
        if not (self._down or self._unfit):
            self._settle()
        elif self._has_quorum(self._down | self._unfit):
            self._voters = self._wait(self._members, "etcd's quorum").voters
        self._check_logs()

    def _check_service(self) -> None:
        self._direct_client()
        if self._is_serving:
            for node in sorted({self._pick(self._up), *self._unfit - self._down}):
                self._client.exercise(node)
        if self._has_quorum(self._down | self._unfit):
            s3 = self._client.connect(self._pick(self._up))
            name = f"bucket-{next(self._buckets)}"
            write = partial(s3.create_bucket, Bucket=name)
            if not self._is_serving:
                tags = {"TagSet": [{"Key": "next", "Value": name}]}
                write = partial(s3.put_bucket_tagging, Bucket=self._client.bucket, Tagging=tags)
            self._wait(lambda: _error_of(write), "the control store", lambda error: not error)

    def _settle(self) -> None:
        """Wait until etcd has all its members, and the data is balanced."""

        def is_complete(now: Members | None) -> bool:
            if now is None:
                return False
            for node in self._data - now.voters - now.learners:
                if self._is_newly_refused(node):
                    self._follow_advice(node)
            is_sized = len(now.voters) in _VOTERS[len(self._data)] and now.voters <= self._data
            is_listed = is_sized and not now.learners
            return is_listed and all(map(self._cluster.has_serving_member, now.voters))

        self._voters = self._wait(self._members, "etcd's members", is_complete).voters
        self._await_redundancy(len(self._data))
        minors = self._wait(
            lambda: self._cluster.running_minors()[0],
            "removed members to exit",
            lambda running: running.keys() == self._voters,
        )
        assert max(minors.values()) - min(minors.values()) <= 1, minors
        self._note(f"settled: data nodes {sorted(self._data)}, etcd {minors}")

    def _is_newly_refused(self, node: int) -> bool:
        """Return whether a node that ran no member needs another version, now that its member is needed."""
        if "install etcd" not in self._cluster.log(node):
            return False
        refusal = f"etcd 3.{self._cluster.installed[node]}."
        return refusal in self._cluster.problems(node)

    def _await_redundancy(self, data_nodes: int) -> None:
        """Wait like `cluster wait`, which waits for a third node, and does not return while an abandoned node is listed."""
        call, node = self._cluster.call, min(self._up)
        self._wait(
            lambda: call(node, CHANGE, ChangeRequest(is_trial=True)),
            "the rebalance",
            lambda outlook: outlook and outlook.is_in_place,
        )
        if data_nodes >= 3:
            self._wait(lambda: call(node, SAFETY), "redundancy", lambda it: it and it.is_whole)

    def _check_logs(self) -> None:
        """Check the new log lines. Call it before each change of the nodes that are down."""
        for node in self._seeds:
            log = self._cluster.log(node)
            new = log[self._checked[node] : log.rfind("\n") + 1]
            self._checked[node] += len(new)
            found = _CRASH.search(_REMOVED_MEMBER.sub("", new))
            if self._has_quorum(self._down):
                found = found or _RECOVERY_ADVICE.search(new)
            assert not found, f"node {node} logged: {found[0]}"

    def _members(self) -> Members | None:
        return self._cluster.members(sorted(self._up, key=lambda node: node not in self._voters))

    def _wait(
        self, probe: Callable[[], Any], what: str, accept: Callable[[Any], Any] = bool
    ) -> Any:
        def checked() -> Any:
            self._client.raise_failure()
            return probe()

        return wait_until(checked, f"waited for {what}", _TIMEOUT_S, accept=accept, every_s=_POLL_S)

    def _pick(self, choices: set[int] | frozenset[int]) -> int:
        return self._rng.choice(sorted(choices))

    def _note(self, text: str) -> None:
        self.history.append(f"{time.strftime('%H:%M:%S', time.gmtime())} {text}")


def _error_of(write: Callable[[], object]) -> str:
    try:
        write()
    except (BotoCoreError, ClientError) as error:
        return "" if "BucketAlreadyOwnedByYou" in str(error) else str(error)
    return ""
