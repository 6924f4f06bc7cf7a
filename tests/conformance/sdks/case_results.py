"""Results of the suites whose cases have no unique names, and in which one failure can keep later cases from running."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from tests.conformance.results import FAILED, PASSED
from tests.conformance.sdks.record import Record
from tests.conformance.sdks.suite import Server, Suite


def case_results(suite: Suite, server: Server, cases: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Number repeated names. On objstore, a case that did not run counts as failed if it passed on the peer."""
    peer = {} if server.is_peer else Record.load(suite).peer
    results = {name: FAILED for name, result in peer.items() if result == PASSED}
    seen: Counter[str] = Counter()
    for name, result in cases:
        seen[name] += 1
        results[name if seen[name] == 1 else f"{name} #{seen[name]}"] = result
    return results
