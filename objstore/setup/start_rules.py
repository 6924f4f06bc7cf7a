"""The rules that decide whether a server's start applies its setup file.

A start runs without an operator, and each node has its own copy of the file. That copy may be an intended edit, or it may be
outdated, because `objstore-node apply` or another node has applied a different file. A file has no date, so the rules compare it
with what the ledger (`ledger.py`) has recorded. The first row that matches decides:

    Rule  The node's file, compared with that of the last run    Result
    1a    Same file and secrets, and the run is complete         Nothing to do
    1b    Same file and secrets, and the run is incomplete       Apply
    2a    Only the secrets differ, and the run is incomplete     Apply
    2b    Only the secrets differ, and the run withheld a key    Apply
    2c    Only the secrets differ, and a key pair is unknown     Apply
    2d    Only the secrets differ, and all key pairs are known   Outdated
    3     Another file, with a lower serial                      Outdated
    4a    Another file, which is not new to this node            Outdated
    4b    Another file, which is new to this node                Apply

A missing serial counts as 0. A store without any run behaves as if it had applied another file, with the serial 0.

After "Apply", two more rules examine the plan. They concern only a file that has a serial:

    5     Same serial, but something has left the file           Outdated
    6     Unknown file, and unrelated to the applied one         Outdated

The rules guarantee that:

- Once a node's file is applied, a restart with it undoes neither manual changes (1a) nor another file that was applied later
  (3, 4a). Nor does it undo a rotation of secrets on another node (2d).
- A restart with the file of an interrupted run finishes that run (1b).
- Without serials, a start applies an edit of the node's file, even one that reverts to an earlier file (4b).
- A start never lowers the serial (3).

They cannot recognize every wrong file, so a start also limits what its run does: see `Plan.is_at_start` and `may_be_truncated`.
`tests/http/test_setup_start_rules.py` has a case for each row.
"""

from __future__ import annotations

from objstore.setup.file import Setup
from objstore.setup.ledger import LastRun, Ledger
from objstore.setup.plan import Plan


class OutdatedSetup(Exception):
    """A server does not apply this file at its start. The message says why."""


async def should_apply(ledger: Ledger, node: str, setup: Setup) -> bool:
    """Return True if a start must apply the file, and False if it is already applied (rules 1 to 4).

    Raises `OutdatedSetup` if the file differs from the applied one, but must not replace it. The function only reads.
    """
    last_run = await ledger.last_run()

    # Rule 1: the last run had exactly this file and these secrets. Only an interrupted run is repeated.
    if last_run.digest == ledger.digest(setup):
        return not last_run.is_complete

    # Rule 2: the last run had this file, but other secrets.
    if last_run.file_digest == ledger.digest(setup.file):
        if await _may_replace_secrets(ledger, last_run, setup):
            return True
        raise OutdatedSetup("it has a secret that was replaced")

    # Rule 3: the serials show that this file is older than the applied one.
    if setup.file.serial < last_run.serial:
        raise OutdatedSetup(describe_serials(setup, last_run.serial))

    # Rule 4: the files differ. If this node's copy has not changed, it is the store that has moved on.
    if not await ledger.is_new_to_node(node, setup):
        raise OutdatedSetup("another file has replaced it, and this node's copy is unchanged")
    return True


async def _may_replace_secrets(ledger: Ledger, last_run: LastRun, setup: Setup) -> bool:
    """Return whether a start applies a file that differs from that of the last run only in its secrets (rules 2a to 2d)."""
    # Rule 2a: the interrupted run may have written only some of its secrets.
    if not last_run.is_complete:
        return True
    # Rule 2b: the last run left a declared key revoked, so its own secrets may be the outdated ones.
    if last_run.withheld:
        return True
    # Rule 2c: a key pair that the store has never had is a rotation. Rule 2d: otherwise the node still has an earlier secret.
    unknown_pairs = await ledger.unknown_pairs(setup.key_pairs())
    return bool(unknown_pairs)


async def check_serial(ledger: Ledger, setup: Setup, plan: Plan) -> None:
    """Raise `OutdatedSetup` if the plan shows that a file with a serial is truncated or is another store's (rules 5 and 6)."""
    if not setup.file.serial:
        return

    # Rule 5: the serial precedes all tables, so a truncated copy has the same serial as the complete file.
    if setup.file.serial == plan.applied_serial:
        dropped = plan.no_longer_declared()
        if dropped:
            raise OutdatedSetup(
                f"{dropped[0]} has left it, but its serial is still {plan.applied_serial}"
            )

    # Rule 6: once another store's file is applied, its serial could make rule 3 reject the right file.
    # A known file is exempt, because this store has had it before.
    if plan.is_unrelated() and not await ledger.is_known(setup.file):
        raise OutdatedSetup("it shares no bucket or identity with the applied file")


async def may_be_truncated(ledger: Ledger, setup: Setup) -> bool:
    """Return whether a start must assume that the end of the file is missing.

    Two things rule that out. One is a serial, the file's version number, with which `check_serial` detects a truncation. The
    other is an earlier run of the same file, which the ledger has then marked as known.
    """
    if setup.file.serial:
        return False
    return not await ledger.is_known(setup.file)


def describe_serials(setup: Setup, applied_serial: int) -> str:
    """Return the part of a message that compares the file's serial with that of the applied file."""
    serial = setup.file.serial or "missing"
    return f"its serial is {serial}, and the applied file has {applied_serial}"
