"""Safety rules that are removed on purpose, to show that the simulation notices."""

from __future__ import annotations

import inspect
import pkgutil
import textwrap
from typing import Any, Final

__all__ = ["MUTANTS", "mutate"]

_CONTROL: Final = "objstore.membership.control."

MUTANTS: Final[dict[str, list[tuple[str, str, str]]]] = {
    "empty-node-is-a-witness": [
        (
            _CONTROL + "rebuild_rules.decide",
            "    is_lost =",
            "    needed -= reports.keys() - present.keys()\n    is_lost =",
        )
    ],
    "second-outage-is-settled-at-once": [
        (_CONTROL + "auto_rebuild.AutoRebuild._evidence", " and heartbeats[node] == count", "")
    ],
    "settled-without-reaching-the-revision": [
        (_CONTROL + "auto_rebuild.AutoRebuild.settle", "(revision=revision)", "()")
    ],
    "offline-node-need-not-be-settled": [
        (_CONTROL + "rebuild_rules._missing_mirrors", " and node.node_id in settled", "")
    ],
    "change-needs-no-confirmation": [
        (
            _CONTROL + "serving_leases.ServingLeases.propagate",
            "raise public_error(UNCONFIRMED)",
            "pass",
        )
    ],
    "change-does-not-wait-for-leases": [
        (_CONTROL + "serving_leases.ServingLeases.propagate", "end_s - self._now_s()", "0")
    ],
    "own-mirror-is-the-newest": [
        (
            _CONTROL + "rebuild.Recovery._choose",
            "self._fetch(newest.address)",
            "self._fetch(self._address)",
        )
    ],
    "fence-is-forgotten-at-a-restart": [
        (_CONTROL + "location.ControlLocation.fence", "return max", "return 0 * max")
    ],
    "conditional-write-is-repeated": [
        ("objstore.cluster.control.etcd_mirror.EtcdMirror._call", "call.names_revision", "False")
    ],
    "status-ignores-the-evidence": [
        (_CONTROL + "auto_rebuild.AutoRebuild.is_possible", "return not", "return True or")
    ],
}
"""By name: a function, a piece of its source, and what replaces that piece."""


def mutate(name: str) -> None:
    """Remove a rule for the rest of this process."""
    for path, old, new in MUTANTS[name]:
        function = pkgutil.resolve_name(path)
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1, f"{path} has changed: update the mutant {name}"
        scope: dict[str, Any] = {}
        exec(source.replace(old, new), function.__globals__, scope)
        function.__code__ = scope[function.__name__].__code__
