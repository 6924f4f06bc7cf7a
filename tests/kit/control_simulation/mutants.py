"""Safety rules that are removed on purpose, to show that the simulation notices."""

from __future__ import annotations

import inspect
import pkgutil
import textwrap
from typing import Any, Final, NamedTuple

__all__ = ["MUTANTS", "mutate"]

_ETCD: Final = "objstore.etcd."
_PROPAGATION: Final = _ETCD + "propagation."
_RECOVERY: Final = _ETCD + "recovery."
_PROGRESS: Final = "objstore.node_management.changes.progress.ChangeProgress."
_REQUIRE_SAFE: Final = "objstore.replication.ring_publishing.require_safe"
_LIFE: Final = "tests.kit.control_simulation.life"


class Edit(NamedTuple):
    """A function, a piece of its source, and what replaces that piece."""

    function: str
    old: str
    new: str


class Mutant(NamedTuple):
    """An `Edit` that removes a rule, and how the simulation finds that."""

    function: str
    old: str
    new: str
    seed: int
    """A seed that finds it."""
    violation: str = "lost change"
    module: str = "tests.kit.control_simulation"
    """The program to run. A fault that random sequences rarely reach has a fixed one."""
    also: tuple[Edit, ...] = ()
    """Further edits, for a rule that the product enforces in several places."""


_IDLE_NODES_COUNT: Final = Edit(
    "objstore.placement.domains.in_domains", ".difference(draining)", ""
)
"""The drives of a single data node are then one failure domain as soon as another node has registered."""


MUTANTS: Final = {
    "empty-node-is-not-waited-for": Mutant(
        _RECOVERY + "rebuild_rules.decide",
        "    is_lost =",
        "    needed -= reports.keys() - present.keys()\n    is_lost =",
        seed=151,
    ),
    "second-outage-is-settled-at-once": Mutant(
        _RECOVERY + "auto_rebuild.AutoRebuild.settle",
        "_Settlement({})",
        "self._settlement._replace(heartbeats=self._peers.watch.heartbeats)",
        seed=51,
    ),
    "settled-without-reaching-the-revision": Mutant(
        _RECOVERY + "auto_rebuild.AutoRebuild._settle_nodes", "(revision=revision)", "()", seed=20
    ),
    "offline-node-need-not-be-settled": Mutant(
        _RECOVERY + "rebuild_rules._needed_for_settlement",
        "node.node_id not in settled_ids",
        "False",
        seed=46,
    ),
    "change-needs-no-confirmation": Mutant(
        _PROPAGATION + "serving_leases.ServingLeases.propagate",
        "raise public_error(UNCONFIRMED)",
        "pass",
        seed=89,
    ),
    "change-does-not-wait-for-leases": Mutant(
        _PROPAGATION + "serving_leases.ServingLeases.propagate",
        "max(ends_s, default=0) - self._now_s()",
        "0",
        seed=3,
    ),
    "fence-is-forgotten-at-a-restart": Mutant(
        _ETCD + "drives.startup_location.ControlLocation.fence",
        "return max",
        "return 0 * max",
        seed=47,
        violation="two clusters",
    ),
    "fence-need-not-be-stored": Mutant(
        _RECOVERY + "rebuild.Recovery._fence",
        "=needs_drive",
        "=False",
        seed=11,
        violation="two clusters",
        module="tests.sim.last_drive",
    ),
    "operator-overrules-failed-drives": Mutant(
        _RECOVERY + "rebuild_rules.check_operator_rebuild",
        "_require_fences(states)",
        "pass",
        seed=2,
        violation="two clusters",
        module="tests.sim.failed_drives",
    ),
    "given-up-volumes-outrank-the-operator": Mutant(
        _RECOVERY + "rebuild.Recovery._plan_for_operator",
        "self._clock.now()",
        "0",
        seed=13,
        violation="two clusters",
        module="tests.sim.given_up_volumes",
    ),
    "temporary-mirror-is-durable": Mutant(
        _PROPAGATION + "durable_writes.DurableWrites.confirm",
        "self._home.is_mirror_on_drive",
        "True",
        seed=1,
        module="tests.sim.temporary_mirror",
    ),
    "conditional-write-is-repeated": Mutant(
        "objstore.etcd.mirror.etcd_mirror.EtcdMirror._call",
        "call.names_revision",
        "False",
        seed=5,
    ),
    "status-ignores-the-evidence": Mutant(
        _RECOVERY + "auto_rebuild.AutoRebuild.is_possible",
        "return not",
        "return True or",
        seed=31,
        violation="false status",
    ),
    # Release 0.5.0 rewrote the objects of a converted store as a single copy on the second node.
    "converted-node-is-held-as-new": Mutant(
        _ETCD + "admission.Admission.begin",
        "await holds_data(self._control, self._node)",
        "False",
        seed=0,
        violation="lowered protection",
        module=_LIFE,
        also=(
            Edit(
                "objstore.node_management.local.drive_registration.record_address",
                "await holds_data(control, node)",
                "False",
            ),
            Edit(_ETCD + "node_role.EtcdNode.await_admission", "await self.admit()", "pass"),
            _IDLE_NODES_COUNT,
            Edit(_REQUIRE_SAFE, "not is_weaker(new, old)", "True"),
        ),
    ),
    "single-data-node-keeps-one-copy": Mutant(
        *_IDLE_NODES_COUNT,
        seed=0,
        violation="lowered protection",
        module=_LIFE,
        also=(Edit(_REQUIRE_SAFE, "ring.width == 1", "False"),),
    ),
    "ring-does-not-wait-for-joining-nodes": Mutant(
        "objstore.replication.ring_publishing._require_complete",
        "not (newcomers and joining)",
        "True",
        seed=0,
        violation="lowered protection",
        module=_LIFE,
    ),
    "admission-ignores-absent-initial-nodes": Mutant(
        _ETCD + "node_role.EtcdNode._have_all_registered",
        "*roster.founders, ",
        "",
        seed=150,
        violation="lowered protection",
        module=_LIFE,
    ),
    "converted-node-is-forgotten-before-it-registers": Mutant(
        "objstore.node_management.changes.member_watch.MemberWatch._are_founders_recorded",
        "not record.address",
        "False",
        seed=301791,
        violation="unfinished change",
        module=_LIFE,
    ),
    "two-nodes-get-their-replicas-after-the-removal": Mutant(
        "objstore.cluster.ring_builder._pair_with_tiebreaker",
        "len(leaving) != 1",
        "True",
        seed=8,
        violation="lowered protection",
        module=_LIFE,
    ),
    "balanced-ignores-the-catalog": Mutant(
        _PROGRESS + "measure",
        "if left:",
        "if False:",
        seed=3,
        violation="false status",
        module=_LIFE,
    ),
    "balanced-ignores-etcd": Mutant(
        _PROGRESS + "_leaving_etcd",
        "self.etcd is None",
        "True",
        seed=0,
        violation="false status",
        module=_LIFE,
    ),
    "balanced-ignores-an-unpublished-ring": Mutant(
        _PROGRESS + "measure",
        "if active_drives(",
        "if False and active_drives(",
        seed=161,
        violation="false status",
        module=_LIFE,
    ),
    "running-node-is-removed-before-its-drain-ends": Mutant(
        "objstore.node_management.changes.requests.RingChanges._require_removable",
        "await self._require_drained(node)",
        "pass",
        seed=35,
        violation="false status",
        module=_LIFE,
    ),
    "last-drained-node-keeps-the-catalog": Mutant(
        "objstore.cluster.ring_builder.cluster_metadata_ring",
        "len(staying) == 1",
        "False",
        seed=0,
        violation="false status",
        module=_LIFE,
    ),
    "online-voters-are-removed-first": Mutant(
        "objstore.metadata.replicas.leaders_and_voters.partition_plan.next_change",
        "if voter in offline",
        "if False",
        seed=158,
        violation="unfinished change",
        module=_LIFE,
    ),
}


def mutate(name: str) -> None:
    """Remove a rule for the rest of this process."""
    mutant = MUTANTS[name]
    for edit in (Edit(mutant.function, mutant.old, mutant.new), *mutant.also):
        _apply(edit, name)


def _apply(edit: Edit, name: str) -> None:
    path, old, new = edit
    function = pkgutil.resolve_name(path)
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1, f"{path} has changed: update the mutant {name}"
    scope: dict[str, Any] = {}
    exec(source.replace(old, new), function.__globals__, scope)
    function.__code__ = scope[function.__name__].__code__
