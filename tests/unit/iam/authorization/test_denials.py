"""What is remembered of refusals."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

from objstore.iam.authorization.denials import ActionDenial, DenialLog
from objstore.model.errors import AccessDenied, InvalidAccessKeyId
from objstore.model.instant import Instant
from objstore.policy.caller import account_caller
from objstore.policy.decision import Decision, Source
from objstore.s3.authorization.access import Refusal
from objstore.s3.operation import Scope
from objstore.service.access.identities import ANONYMOUS, NOBODY, Identities, UserEntry

NO_ALLOW = Decision(False, Source.RESOURCE, None)


def caused_by(cause: Exception) -> AccessDenied:
    error = AccessDenied()
    error.__cause__ = cause
    return error


def test_clients_without_a_key_cannot_evict_the_denials_of_users() -> None:
    directory = SimpleNamespace(is_key_taken=lambda _: True)
    log = DenialLog(directory, SimpleNamespace(now=lambda: Instant(1)))
    ann = Identities([UserEntry("ann", "key", "secret")]).caller_of("key")
    log.note(caused_by(ActionDenial(ann, "iam:GetUser", "\ud800" * 10**5, NO_ALLOW)), "", "R")
    for number in range(1500):
        log.note(caused_by(ActionDenial(NOBODY, f"s3:{number}", "*", NO_ALLOW)), "", "R")
        log.note(InvalidAccessKeyId(aws_access_key_id=str(number)), "GetObject", "R")
    users = Counter(one.user for one in log.own())
    assert users == {ann.arn: 1, "anonymous": 1000, "unauthenticated": 1000}
    assert len(log.own()[0].resource) < 10_000


def test_refusals_take_a_bounded_place() -> None:
    """Strangers who try every name there is must not fill the memory, nor hide what happens now."""
    refused = DenialLog(SimpleNamespace(is_key_taken=bool), SimpleNamespace(now=lambda: Instant(1)))
    asked = SimpleNamespace(
        caller=account_caller(ANONYMOUS),
        bucket=None,
        peer="",
        operation=SimpleNamespace(scope=Scope.SERVICE),
    )
    for number in range(1500):
        why = caused_by(Refusal(asked, f"s3:action{number}", NO_ALLOW))
        assert refused.note(why, "Operation", "R") is not None
        assert refused.note(why, "Operation", "R") is None
    kept = refused.own()
    assert len(kept) == 1000
    assert (kept[0].action, kept[0].times) == ("s3:action1499", 2)
