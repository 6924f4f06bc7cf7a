"""Safety rules that are removed on purpose, to show that the simulation notices."""

from __future__ import annotations

import inspect
import pkgutil
import textwrap
from typing import Any, Final, NamedTuple

__all__ = ["MUTANTS", "mutate"]

_CONTROL: Final = "objstore.membership.control."


class Mutant(NamedTuple):
    """A function, a piece of its source, and what replaces that piece."""

    function: str
    old: str
    new: str
    seed: int
    """A seed that finds it."""
    violation: str = "lost change"
    module: str = "tests.kit.control_simulation"
    """The program to run. A fault that random sequences rarely reach has a fixed one."""


MUTANTS: Final = {
    "empty-node-is-a-witness": Mutant(
        _CONTROL + "rebuild_rules.decide",
        "    is_lost =",
        "    needed -= reports.keys() - present.keys()\n    is_lost =",
        seed=135,
    ),
    "second-outage-is-settled-at-once": Mutant(
        _CONTROL + "auto_rebuild.AutoRebuild.settle",
        "_Settled({})",
        "self._settled._replace(heartbeats=watch.heartbeats)",
        seed=7,
    ),
    "settled-without-reaching-the-revision": Mutant(
        _CONTROL + "auto_rebuild.AutoRebuild.settle", "(revision=revision)", "()", seed=7
    ),
    "offline-node-need-not-be-settled": Mutant(
        _CONTROL + "rebuild_rules._missing_mirrors", "node.node_id not in settled", "False", seed=7
    ),
    "change-needs-no-confirmation": Mutant(
        _CONTROL + "serving_leases.ServingLeases.propagate",
        "raise public_error(UNCONFIRMED)",
        "pass",
        seed=89,
    ),
    "change-does-not-wait-for-leases": Mutant(
        _CONTROL + "serving_leases.ServingLeases.propagate", "end_s - self._now_s()", "0", seed=3
    ),
    "fence-is-forgotten-at-a-restart": Mutant(
        _CONTROL + "location.ControlLocation.fence",
        "return max",
        "return 0 * max",
        seed=212,
        violation="no service",
    ),
    "fence-need-not-be-stored": Mutant(
        _CONTROL + "rebuild.Recovery._fence",
        "=needs_drive",
        "=False",
        seed=11,
        violation="two clusters",
        module="tests.sim.last_drive",
    ),
    "operator-overrules-failed-drives": Mutant(
        _CONTROL + "rebuild_rules.judge",
        "_require_fences(states)",
        "pass",
        seed=2,
        violation="two clusters",
        module="tests.sim.failed_drives",
    ),
    "given-up-volumes-outrank-the-operator": Mutant(
        _CONTROL + "rebuild.Recovery._plan",
        "self._clock.now()",
        "0",
        seed=9,
        violation="two clusters",
        module="tests.sim.given_up_volumes",
    ),
    "temporary-mirror-is-durable": Mutant(
        _CONTROL + "durable_writes.DurableWrites.confirm",
        "self._home.is_mirror_on_drive",
        "True",
        seed=1,
        module="tests.sim.temporary_mirror",
    ),
    "conditional-write-is-repeated": Mutant(
        "objstore.cluster.control.etcd_mirror.EtcdMirror._call",
        "call.names_revision",
        "False",
        seed=3,
    ),
    "status-ignores-the-evidence": Mutant(
        _CONTROL + "auto_rebuild.AutoRebuild.is_possible",
        "return not",
        "return True or",
        seed=31,
        violation="false status",
    ),
}


def mutate(name: str) -> None:
    """Remove a rule for the rest of this process."""
    path, old, new, *_ = MUTANTS[name]
    function = pkgutil.resolve_name(path)
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1, f"{path} has changed: update the mutant {name}"
    scope: dict[str, Any] = {}
    exec(source.replace(old, new), function.__globals__, scope)
    function.__code__ = scope[function.__name__].__code__
