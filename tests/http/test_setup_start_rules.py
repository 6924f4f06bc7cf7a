"""One case for each row in the table of `objstore.setup.start_rules`, against the ledger of an assembled node."""

from __future__ import annotations

import pytest

from objstore.setup.ledger import LastRun
from objstore.setup.start_rules import OutdatedSetup, check_serial, should_apply
from tests.http.test_setup_file import apply, setup_of, user

NODE = "node-1"


def file_of(*user_names, serial=0):
    return {"serial": serial, "users": {name: user() for name in user_names}}


def with_secret(file, secret):
    """Return the setup of a file, in which amy's variable has another value."""
    setup = setup_of(file)
    setup.secrets["amy"] = secret
    return setup


APPLIED = setup_of(file_of("amy", serial=2))
OTHER_SECRET = with_secret(file_of("amy", serial=2), "secret-2")
OTHER_PAIR = ("amy", "secret-2")
EDITED = setup_of(file_of("amy", "bob", serial=2))

CASES = {
    "1a": (APPLIED, {}, "nothing to do"),
    "1b": (APPLIED, {"is_complete": False}, "apply"),
    "2a": (OTHER_SECRET, {"known": [OTHER_PAIR], "is_complete": False}, "apply"),
    "2b": (OTHER_SECRET, {"known": [OTHER_PAIR], "withheld": ("amy",)}, "apply"),
    "2c": (OTHER_SECRET, {}, "apply"),
    "2d": (OTHER_SECRET, {"known": [OTHER_PAIR]}, "a secret that was replaced"),
    "3, lower serial": (setup_of(file_of("bob", serial=1)), {}, "its serial is 1"),
    "3, no serial": (setup_of(file_of("bob")), {}, "its serial is missing"),
    "4a, the node's file": (EDITED, {"node_file": EDITED.file}, "copy is unchanged"),
    "4a, new node": (EDITED, {"known": [EDITED.file]}, "copy is unchanged"),
    "4b, edit": (EDITED, {"node_file": APPLIED.file}, "apply"),
    "4b, revert": (EDITED, {"node_file": APPLIED.file, "known": [EDITED.file]}, "apply"),
    "4b, new node": (EDITED, {}, "apply"),
}
"""The node's setup, the ledger's state after a run of `APPLIED`, and the result or a part of the error."""


async def fill_ledger(ledger, *, is_complete=True, withheld=(), known=(), node_file=None):
    last_run = LastRun(
        digest=ledger.digest(APPLIED),
        is_complete=is_complete,
        file_digest=ledger.digest(APPLIED.file),
        serial=APPLIED.file.serial,
        withheld=withheld,
    )
    await ledger.save(last_run)
    for value in (APPLIED.file, *APPLIED.key_pairs(), *known):
        await ledger.mark_known(value)
    if node_file is not None:
        await ledger.save_node_file(NODE, node_file)


@pytest.mark.parametrize("rule", CASES)
def test_the_ledger_decides_whether_a_start_applies_a_file(run, rule):
    setup, state, expected = CASES[rule]

    async def story(web):
        ledger = web.node.setup_runner().ledger
        await fill_ledger(ledger, **state)
        if expected in ("apply", "nothing to do"):
            assert await should_apply(ledger, NODE, setup) == (expected == "apply")
        else:
            with pytest.raises(OutdatedSetup, match=expected):
                await should_apply(ledger, NODE, setup)

    run(story)


def test_the_plan_decides_about_a_file_with_a_serial(run):
    """These are rules 5 and 6."""

    async def story(web):
        runner = web.node.setup_runner()

        async def check(file):
            setup = setup_of(file)
            await check_serial(runner.ledger, setup, await runner.plan(setup, is_at_start=True))

        await apply(web, file_of("amy", "bob", serial=2))
        with pytest.raises(OutdatedSetup, match="users.bob has left it"):
            await check(file_of("amy", serial=2))
        await check(file_of("amy", serial=3))
        await check(file_of("amy", "bob", "cat", serial=2))

        unrelated = file_of("cat", serial=3)
        with pytest.raises(OutdatedSetup, match="shares no bucket or identity"):
            await check(unrelated)
        await runner.ledger.mark_known(setup_of(unrelated).file)
        await check(unrelated)

    run(story)
