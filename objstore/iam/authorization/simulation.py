"""The policy simulator: `SimulatePrincipalPolicy` reports whether the policies in force allow an action, and which one decides.

AWS lets the caller supply a bucket policy. Here the bucket's actual policy is used, because users want to know why a request was
denied.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeAlias

from objstore.iam.authorization.denials import POLICY_TYPES, statement_name
from objstore.iam.call import Answer, IamCall
from objstore.iam.errors import InvalidInput, NoSuchEntity, ValidationError
from objstore.iam.parameters import PAGE_ITEMS_MAX
from objstore.iam.state.directory import Directory
from objstore.iam.state.ldap_view import groups_note
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.policy.caller import Caller
from objstore.policy.decision import Source, decide
from objstore.policy.document import BUCKET_ARN
from objstore.policy.statement import AuthorizationRequest
from objstore.s3.authorization.access import rights_of, rights_on
from objstore.s3.authorization.acl import takes_acls

__all__ = ["FindVersion", "SimulationActions"]

_ARN_COLONS: Final = 5
_ACCOUNT_ID: Final = re.compile(r"arn:aws:iam::([0-9]{12}):")
_OF_WRITER: Final = "the object belongs to the account that wrote it"
FindVersion: TypeAlias = Callable[
    [BucketRecord, ObjectKey, str | None], Awaitable[ObjectVersion | None]
]


class SimulationActions:
    """Explains decisions without making a request."""

    def __init__(
        self,
        directory: Directory,
        find_bucket: Callable[[str], Awaitable[BucketRecord | None]],
        account_named: Callable[[str], Caller | None],
        find_version: FindVersion,
    ) -> None:
        """`account_named` returns an account from the settings."""
        self._find_version = find_version
        self._directory = directory
        self._find_bucket = find_bucket
        self._account_named = account_named

    async def simulate_principal_policy(self, call: IamCall) -> Answer:
        parameters = call.parameters
        arn = parameters.text("PolicySourceArn")
        actions = parameters.members("ActionNames")
        resources = parameters.members("ResourceArns") or ["*"]
        if not actions:
            raise ValidationError("The request must contain the parameter ActionNames.")
        if len(actions) * len(resources) > PAGE_ITEMS_MAX:
            raise ValidationError(f"The limit is {PAGE_ITEMS_MAX} pairs of action and resource.")
        caller = self._caller(call, arn)
        context = self._context(call)
        results = [
            await self._result(call, caller, action, resource, context)
            for action in actions
            for resource in resources
        ]
        return {"EvaluationResults": results, "IsTruncated": False}

    def _caller(self, call: IamCall, arn: str) -> Caller:
        """Return the simulated principal: a user of the caller's account or, for root, any user or account."""
        if ":role/" in arn or ":group/" in arn or ":assumed-role/" in arn:
            raise InvalidInput("PolicySourceArn must be the ARN of a user.")
        account, name = call.account, arn.rpartition("/")[2]
        is_root = call.caller.identity.is_root
        if is_root and arn.count(":") == _ARN_COLONS:
            account = self._directory.account_numbered(arn.split(":")[4]) or account
        caller = self._directory.user_caller(account, name)
        if caller is None and is_root:
            caller = self._account_named(name) or self._directory.account_caller(name)
        named = _ACCOUNT_ID.match(arn)
        if caller is None or (
            named and named[1] not in {call.account_id, caller.identity.account_id}
        ):
            raise NoSuchEntity(f"The user with name {name} cannot be found.")
        return caller

    @staticmethod
    def _context(call: IamCall) -> dict[str, tuple[str, ...]]:
        parameters, context = call.parameters, {}
        for number, name in enumerate(parameters.members("ContextEntries", "ContextKeyName"), 1):
            values = parameters.members(f"ContextEntries.member.{number}.ContextKeyValues")
            context[name.lower()] = tuple(values)
        return context

    async def _version(
        self, call: IamCall, bucket: BucketRecord | None, key: str
    ) -> ObjectVersion | None:
        """Return the object, if it can have its own owner and ACL. Other accounts must not learn whether it exists."""
        if bucket is None or not key or not takes_acls(bucket):
            return None
        if not _may_inspect(call, bucket):
            return None
        return await self._find_version(bucket, ObjectKey(key.encode()), None)

    async def _result(
        self,
        call: IamCall,
        caller: Caller,
        action: str,
        resource: str,
        context: dict[str, tuple[str, ...]],
    ) -> Answer:
        name, _, key = resource.removeprefix(BUCKET_ARN).partition("/")
        bucket = await self._find_bucket(name) if resource.startswith(BUCKET_ARN) else None
        caller, facts = self._directory.in_dialect(caller), {**context, **caller.facts}
        question = AuthorizationRequest(caller.principal, action.lower(), resource, facts.get)
        rights = rights_of(caller, bucket)
        version = await self._version(call, bucket, key)
        if bucket is not None and version is not None:
            rights = rights_on(caller, bucket, action.lower(), version)
        decision = decide(question, rights)
        statement = decision.statement
        denial = "implicitDeny" if statement is None else "explicitDeny"
        element: dict[str, Any] = {
            "EvalActionName": action,
            "EvalResourceName": resource,
            "EvalDecision": "allowed" if decision.is_allowed else denial,
        }
        if statement is not None:
            is_hidden = decision.source is Source.RESOURCE and not _may_inspect(call, bucket)
            named = name if is_hidden else statement_name(self._directory, caller, bucket, decision)
            matched = {
                "SourcePolicyId": named,
                "SourcePolicyType": POLICY_TYPES[decision.source],
            }
            element["MatchedStatements"] = [matched]
        else:
            is_of_writer = bucket is not None and rights.owner_account != bucket.owner
            why = _OF_WRITER if is_of_writer else decision.source.value + groups_note(caller)
            reason = {"key": "reason", "value": why}
            element["EvalDecisionDetails"] = {"entry": reason}
        return element


def _may_inspect(call: IamCall, bucket: BucketRecord | None) -> bool:
    """Tell whether the result may depend on a bucket's objects and name statements of its policy."""
    return bucket is None or call.caller.identity.is_root or bucket.owner == call.account
