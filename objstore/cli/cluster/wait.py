"""`objstore-node cluster wait`: polls a node until the cluster is ready, balanced and fault tolerant.

An operator runs it between the steps of a procedure, such as a rolling upgrade, to learn when the next step is safe.
It waits until the data of an offline drive has been rebuilt on the other drives, if that is going to happen.
It does not wait for the repair queue, whose entries can be blocked indefinitely, for example by a full drive.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.cluster.status import query_health
from objstore.cli.errors import NodeUnavailable, UnknownOutcome
from objstore.node_management.changes.settling import WaitState, wait_state
from objstore.rpc.client import Client

__all__ = ["wait_until_settled"]

_POLL_S: Final = 1.0


def wait_until_settled(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    timeout_s: float | None,
    report: Callable[[str], None],
    *,
    is_balance_enough: bool = False,
) -> WaitState:
    """Poll a node until the cluster is ready, balanced and fault tolerant, objects are unrecoverable, or the timeout expires.

    With `is_balance_enough`, the cluster need not survive the loss of a node. Nor need it after a drain has made it too small.
    While waiting, call `report` with each new reason. Raises `StartupError` if the settings are invalid.
    """
    started_s = time.monotonic()
    reported = ""
    query = partial(_query_state, is_balance_enough=is_balance_enough)
    while True:
        try:
            state = dial_node(given, environ, config, query)
        except (NodeUnavailable, UnknownOutcome) as error:
            state = WaitState(error.causes[0])
        is_late = timeout_s is not None and time.monotonic() - started_s >= timeout_s
        if not state.reason or is_late or state.is_data_loss:
            return state
        if state.reason != reported:
            reported = state.reason
            report(reported)
        time.sleep(_POLL_S)


async def _query_state(node: Client, *, is_balance_enough: bool) -> WaitState:
    return await wait_state(node, await query_health(node), is_balance_enough=is_balance_enough)
