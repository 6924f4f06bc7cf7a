"""A log of recent access denials and the policy statements behind them. Clients see only the denial (s3 rule 7.4.6).

Denials of one kind share an entry with a count, so that a client that retries every second does not evict the others. Each
process keeps its own denials in memory until it exits; `gather` collects those of all processes.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from objstore.iam.call import Answer, IamCall, page_of
from objstore.iam.directory import Directory, compiled_policy
from objstore.iam.ldap_view import groups_note
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord
from objstore.policy.caller import Caller
from objstore.policy.decision import Decision, Source
from objstore.s3.access import Refusal
from objstore.s3.auth_context import resource_of
from objstore.s3.dates import iso_date
from objstore.s3.operations import OPERATIONS

__all__ = ["POLICY_TYPES", "DenialLog", "Refused", "statement_name"]

POLICY_TYPES: Final = {
    Source.IDENTITY: "IAM Policy",
    Source.RESOURCE: "Resource Policy",
    Source.BOUNDARY: "Permissions Boundary Policy",
    Source.SESSION: "Session Policy",
}
_ACTIONS: Final = {action.lower(): action for row in OPERATIONS for action in row.actions}
"""The canonical spelling of each lower-case action."""
_KINDS_MAX: Final = 1000
_TOLD_AGAIN_MS: Final = 60 * MS_PER_SECOND


class Refused(Struct):
    """The denials of one combination of user, action, bucket and reason."""

    user: str
    action: str
    bucket: str
    reason: str
    owner: CanonicalId | None
    """The bucket's owner."""
    at: Instant
    """The time of the latest denial, which `resource` and `request_id` also describe."""
    resource: str = ""
    request_id: str = ""
    times: int = 0
    told: Instant | None = None


class DenialLog:
    """The recent denials of one process: up to 1,000 distinct combinations of user, action, bucket and reason."""

    def __init__(self, directory: Directory, clock: Clock) -> None:
        self._directory = directory
        self._clock = clock
        self._kinds: OrderedDict[tuple[str, str, str, str], Refused] = OrderedDict()
        self.gather: Callable[[], Awaitable[list[Refused]]] = self._gather_alone
        """Returns the denials of all processes. It is replaced where there are several."""

    def note(self, refusal: Refusal, request_id: str) -> Refused | None:
        """Record a denial. Return it if it should be logged: the first of its kind, then one per minute."""
        asked, now = refusal.asked, self._clock.now()
        bucket = asked.bucket
        name = "" if bucket is None else bucket.name
        user = asked.caller.facts.get("aws:principalarn", ("anonymous",))[0]
        action = _ACTIONS.get(refusal.action, refusal.action)
        kind = (user, action, name, self._reason(asked.caller, bucket, refusal.decision))
        found = self._kinds.pop(kind, None)
        if found is None:
            found = Refused(*kind, None if bucket is None else bucket.owner, now)
        self._kinds[kind] = found
        if len(self._kinds) > _KINDS_MAX:
            self._kinds.popitem(last=False)
        found.resource = quote(resource_of(asked), safe=":/*")  # keys may hold anything
        found.request_id, found.at = request_id, now
        found.times += 1
        if found.told is not None and 0 <= now - found.told < _TOLD_AGAIN_MS:
            return None
        found.told = now
        return found

    async def list_refused_requests(self, call: IamCall) -> Answer:
        """List the denials on the caller's buckets, or for root all, newest first."""
        is_root = call.caller.identity.is_root
        latest = sorted(_merged(await self.gather()), key=lambda one: one.at, reverse=True)
        shown = (
            latest
            if is_root
            else [_for_tenant(call, one) for one in latest if one.owner == call.account]
        )
        elements = [(f"{number:04}", _element(one)) for number, one in enumerate(shown)]
        return page_of(call, "RefusedRequests", elements)

    def own(self) -> list[Refused]:
        """Return the denials of this process, newest first."""
        return list(reversed(self._kinds.values()))

    async def _gather_alone(self) -> list[Refused]:
        return self.own()

    def _reason(self, caller: Caller, bucket: BucketRecord | None, decision: Decision) -> str:
        if decision.statement is None:
            return f"nothing allows it ({decision.source.value}){groups_note(caller)}"
        name = statement_name(self._directory, caller, bucket, decision)
        return f"{POLICY_TYPES[decision.source]}, {name}"


def _for_tenant(call: IamCall, refused: Refused) -> Refused:
    """Leave out the names of policies and statements that belong to another account."""
    kind = refused.reason.partition(", ")[0]
    is_own = f"::{call.account_id}:" in refused.user or kind == POLICY_TYPES[Source.RESOURCE]
    return refused if is_own else replace(refused, reason=kind)


def _merged(found: Iterable[Refused]) -> Iterable[Refused]:
    """Merge the entries of the same kind."""
    kinds: dict[tuple[str, str, str, str], Refused] = {}
    for one in found:
        kind = (one.user, one.action, one.bucket, one.reason)
        other = kinds.get(kind)
        if other is None:
            kinds[kind] = one
        else:
            latest = max(one, other, key=lambda refused: refused.at)
            kinds[kind] = replace(latest, times=one.times + other.times)
    return kinds.values()


def statement_name(
    directory: Directory, caller: Caller, bucket: BucketRecord | None, decision: Decision
) -> str:
    """Return the policy of the deciding statement, and the statement's Sid or position."""
    statement = decision.statement
    if statement is None:
        return ""
    policy = "" if bucket is None else bucket.name
    if decision.source is Source.IDENTITY:
        identity = caller.identity
        named = directory.policies_of(identity.canonical_id, identity.name)
        if (ldap_user := directory.ldap.of_caller(caller)) is not None:
            named = directory.ldap.policies(ldap_user)
        policy = next(
            (name for name, text in named if statement in compiled_policy(text).statements), ""
        )
    return f"{policy}: {statement.sid or f'Statement[{statement.number}]'}"


def _element(refused: Refused) -> Answer:
    return {
        "PrincipalArn": refused.user,
        "ActionName": refused.action,
        "ResourceArn": refused.resource,
        "Reason": refused.reason,
        "RequestId": refused.request_id,
        "LastRefused": iso_date(refused.at),
        "Times": refused.times,
    }
