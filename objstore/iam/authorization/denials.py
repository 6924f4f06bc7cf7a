"""A log of recent access denials and their reasons. Clients see only the denial (s3 rule 7.4.6).

Denials of one kind share an entry with a count, so that a client that retries every second does not evict the others. Each
process keeps its own denials in memory until it exits; `gather` collects those of all processes.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from objstore.iam.authorization.token_mismatch import TokenMismatch, unknown_claims_note
from objstore.iam.call import Answer, IamCall, page_of
from objstore.iam.oidc.issuer_keys import IdpCommunicationError
from objstore.iam.oidc.web_identity import ExpiredIdentityToken, InvalidIdentityToken
from objstore.iam.state.directory import Directory
from objstore.iam.state.ldap_view import groups_note
from objstore.model.errors import AccessDenied, InvalidAccessKeyId, NoSuchKey, SignatureDoesNotMatch
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord
from objstore.observability.rejections import RejectionLog
from objstore.policy.caller import Caller
from objstore.policy.decision import Decision, Source
from objstore.policy.source_ip import VIA
from objstore.s3.authorization.access import Refusal, policies_for
from objstore.s3.authorization.auth_context import resource_of
from objstore.s3.routing.operations import OPERATIONS
from objstore.s3.syntax.dates import iso_date

__all__ = ["POLICY_TYPES", "ActionDenial", "DenialLog", "Refused", "statement_name"]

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
_UNAUTHENTICATED: Final = "unauthenticated"
_Kind = tuple[str, str, str, str]


class Refused(Struct):
    """The denials of one combination of user, action, bucket and reason."""

    user: str
    action: str
    bucket: str
    reason: str
    owner: CanonicalId | None
    """The bucket's owner. Only root sees an entry without one."""
    at: Instant
    """The time of the latest denial, which `resource` and `request_id` also describe."""
    resource: str = ""
    request_id: str = ""
    times: int = 0
    told: Instant | None = None
    silent_node: str = ""
    """If set, the entry only stands for the denials of this node, which did not respond. It is never sent to a peer."""


class ActionDenial(Exception):
    """The cause of a denied IAM or admin API request, as `Refusal` is for S3."""

    args: tuple[Caller, str, str, Decision]
    """The caller, the action, the resource and the decision."""


class DenialLog:
    """The recent denials of one process: distinct combinations of user, action, bucket and reason.

    Signed, anonymous and unauthenticated requests each have a table of 1,000, so that a client without a key cannot evict the
    denials of users.
    """

    def __init__(self, directory: Directory, clock: Clock) -> None:
        self._directory = directory
        self._clock = clock
        self._tables: defaultdict[str, OrderedDict[_Kind, Refused]] = defaultdict(OrderedDict)
        self.gather: Callable[[], Awaitable[list[Refused]]] = self._gather_alone
        """Returns the denials of all processes. It is replaced where there are several."""
        self.rejected = RejectionLog(directory.is_key_taken, clock)

    def note(self, error: Exception, operation: str, request_id: str) -> Refused | None:
        """Record an error if it is a denial. Return a policy denial to be logged: the first of its kind, then one per minute."""
        cause, bucket = error.__cause__, None
        if isinstance(cause, AccessDenied) and not isinstance(error, NoSuchKey):
            cause = cause.__cause__  # The denial was reworded for the client.
        if isinstance(cause, Refusal):
            caller, bucket, decision = cause.asked.caller, cause.asked.bucket, cause.decision
            action, resource = _ACTIONS.get(cause.action, cause.action), resource_of(cause.asked)
        elif isinstance(cause, ActionDenial):
            caller, action, resource, decision = cause.args
        elif isinstance(cause, TokenMismatch):  # Anyone can get a valid token of a public issuer.
            kind = ("anonymous", operation, "", str(cause))
            return _unless_told(self._count(kind, None, cause.role_arn, request_id))
        else:
            if isinstance(error, InvalidAccessKeyId | SignatureDoesNotMatch):
                kind = (_UNAUTHENTICATED, operation, "", self._key_reason(error))
                self._count(kind, None, "", request_id)
            elif isinstance(
                error, InvalidIdentityToken | ExpiredIdentityToken | IdpCommunicationError
            ):
                self._count((_UNAUTHENTICATED, operation, "", error.message), None, "", request_id)
            return None
        name, owner = ("", None) if bucket is None else (bucket.name, bucket.owner)
        user = caller.facts.get("aws:principalarn", ("anonymous",))[0]
        notes = _proxy_note(cause) + unknown_claims_note(caller, action.lower(), decision)
        kind = (user, action, name, self._reason(caller, bucket, decision) + notes)
        return _unless_told(self._count(kind, owner, resource, request_id))

    async def list_refused_requests(self, call: IamCall) -> Answer:
        """List the denials on the caller's buckets, or for root all, newest first."""
        is_root, found = call.caller.identity.is_root, await self.gather()
        silent = [one.silent_node if is_root else "" for one in found if one.silent_node]
        shown = _merged(one for one in found if not one.silent_node)
        if not is_root:
            shown = [
                _without_foreign_names(call, one) for one in shown if one.owner == call.account
            ]
        elements = [(f"{number:06}", _element(one)) for number, one in enumerate(shown)]
        return page_of(call, "RefusedRequests", elements, SilentNodes=silent)

    def own(self) -> list[Refused]:
        """Return the denials of this process, each table newest first."""
        return [one for table in self._tables.values() for one in reversed(table.values())]

    async def _gather_alone(self) -> list[Refused]:
        return self.own()

    def _count(
        self, kind: _Kind, owner: CanonicalId | None, resource: str, request_id: str
    ) -> Refused:
        table = self._tables[kind[0] if kind[0] in {"anonymous", _UNAUTHENTICATED} else "signed"]
        found = table[kind] = table.pop(kind, Refused(*kind, owner, Instant(0)))
        if len(table) > _KINDS_MAX:
            table.popitem(last=False)
        # Object keys and IAM parameters may hold anything.
        found.resource = quote(resource[:2048], safe=":/*", errors="replace")
        found.request_id, found.at = request_id, self._clock.now()
        found.times += 1
        return found

    def _key_reason(self, error: InvalidAccessKeyId | SignatureDoesNotMatch) -> str:
        """Name only a key that exists, because an unknown one may be a secret that was typed in its place."""
        key = str(error.detail.get("aws_access_key_id", ""))
        is_known = self._directory.is_key_taken(key)
        if isinstance(error, SignatureDoesNotMatch):
            name = f"access key {key}" if is_known else "a temporary access key"
            return f"wrong secret key for {name}, or the request was changed after signing"
        return f"access key {key} is disabled or expired" if is_known else "unknown access key"

    def _reason(self, caller: Caller, bucket: BucketRecord | None, decision: Decision) -> str:
        if decision.statement is None:
            return f"nothing allows it ({decision.source.value}){groups_note(caller)}"
        name = statement_name(self._directory, caller, bucket, decision)
        return f"{POLICY_TYPES[decision.source]}, {name}"


def _proxy_note(cause: object) -> str:
    if isinstance(cause, Refusal) and cause.asked.peer.startswith(VIA):
        statements = (
            one for policy in policies_for(cause.asked) for one in policy.on(cause.action)
        )
        if any(test.key == "aws:sourceip" for one in statements for test in one.conditions):
            return "; aws:SourceIp is unknown: each proxy must be in trusted_proxies and set X-Forwarded-For"
    return ""


def _without_foreign_names(call: IamCall, refused: Refused) -> Refused:
    """Leave out the names of policies and statements that belong to another account."""
    kind = refused.reason.partition(", ")[0]
    is_own = f"::{call.account_id}:" in refused.user or kind == POLICY_TYPES[Source.RESOURCE]
    return refused if is_own else replace(refused, reason=kind)


def _unless_told(found: Refused) -> Refused | None:
    if found.told is not None and 0 <= found.at - found.told < _TOLD_AGAIN_MS:
        return None
    found.told = found.at
    return found


def _merged(found: Iterable[Refused]) -> list[Refused]:
    """Merge the entries of the same kind, and sort them newest first."""
    kinds: dict[_Kind, Refused] = {}
    for one in sorted(found, key=lambda refused: refused.at, reverse=True):
        kind = (one.user, one.action, one.bucket, one.reason)
        kinds.setdefault(kind, replace(one, times=0)).times += one.times
    return list(kinds.values())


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
        if oidc := directory.oidc.policies(caller.facts.get("aws:userid", ("",))[0]):
            named = iter(oidc.items())
        policy = next(
            (name for name, text in named if statement in directory.compiled(text).statements), ""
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
