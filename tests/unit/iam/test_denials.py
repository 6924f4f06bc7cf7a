"""What is remembered of refusals."""

from __future__ import annotations

from types import SimpleNamespace

from objstore.iam.denials import DenialLog
from objstore.model.instant import Instant
from objstore.policy.caller import account_caller
from objstore.policy.decision import Decision, Source
from objstore.s3.access import Refusal
from objstore.s3.operation import Scope
from objstore.service.identities import ANONYMOUS


def test_refusals_take_a_bounded_place() -> None:
    """Strangers who try every name there is must not fill the memory, nor hide what happens now."""
    refused = DenialLog(None, SimpleNamespace(now=lambda: Instant(1)))
    asked = SimpleNamespace(
        caller=account_caller(ANONYMOUS),
        bucket=None,
        operation=SimpleNamespace(scope=Scope.SERVICE),
    )
    for number in range(1500):
        why = Refusal(asked, f"s3:action{number}", Decision(False, Source.RESOURCE, None))
        assert refused.note(why, "R") is not None
        assert refused.note(why, "R") is None
    kept = refused.own()
    assert len(kept) == 1000
    assert (kept[0].action, kept[0].times) == ("s3:action1499", 2)
