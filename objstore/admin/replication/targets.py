"""The admin API operations on outbound targets. None of them returns a secret."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.redaction import may_list
from objstore.admin.replication.target_trials import TargetTrials
from objstore.model.errors import NoSuchBucket
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord
from objstore.model.targets import KINDS, Target
from objstore.service.bucket_replication.rules import ReplicationRules
from objstore.service.events.failed_events import FailedEvents
from objstore.service.registry import BucketRegistry
from objstore.service.targets.checks import probe_target, target_problem
from objstore.service.targets.registry import TargetRegistry, is_granted, serves

__all__ = ["TargetsApi"]

_MANAGE: Final = "objstore:ManageTargets"
_PROBE_S: Final = 3.0
_TEST_S: Final = 20.0
_REMOTE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}")
_UNREADABLE: Final = "the definition is damaged or was sealed with another store key; add it again"


class TargetQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Options of the target list."""

    probe: bool = True
    """Connect to each target to find its status."""


class TargetRemoval(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a target."""

    name: str


class TargetName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The target to test."""

    name: str
    bucket: str = ""
    """For an S3 target, the remote bucket to try. By default, those of the rules that use the target."""


class NewTarget(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The definition of a target."""

    name: str
    kind: str
    url: str
    options: dict[str, str] = {}
    replace: bool = False


class TargetStatus(msgspec.Struct, frozen=True):
    """A target, as the node that responds sees it."""

    name: str
    kind: str
    arn: str
    url: str
    """Without user, password and query."""
    options: dict[str, str]
    secrets: list[str]
    """The names of the secret options that are set."""
    source: Literal["api", "environment"]
    status: Literal["online", "offline", "unknown"]
    error: str


class TargetOption(msgspec.Struct, frozen=True):
    """An option of a kind of target."""

    name: str
    meaning: str
    default: str
    is_secret: bool
    is_required: bool
    choices: list[str]


class TargetKindInfo(msgspec.Struct, frozen=True):
    """A kind of target."""

    kind: str
    example_url: str
    options: list[TargetOption]


class Targets(msgspec.Struct, frozen=True):
    """All targets, and the kinds that can be added."""

    targets: list[TargetStatus]
    kinds: list[TargetKindInfo]


class TargetTest(msgspec.Struct, frozen=True):
    """The result of a test."""

    is_ok: bool
    error: str
    warning: str = ""
    """What the target drops although it accepts the rest, or what was not tested."""
    warnings: list[str] = []
    """The same, one by one."""


class FailedEvent(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The event on which a target is failing."""

    name: str
    bucket: str
    key: str


class TargetBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The bucket that would use the targets."""

    bucket: str


class TargetArn(msgspec.Struct, frozen=True):
    """A target, as a bucket owner sees it."""

    name: str
    kind: str
    arn: str


class TargetArns(msgspec.Struct, frozen=True):
    """The targets that a bucket may use."""

    targets: list[TargetArn]


class TargetsApi:
    """The handlers and their rows in the operation table."""

    def __init__(
        self,
        targets: TargetRegistry,
        buckets: BucketRegistry,
        failed: FailedEvents,
        clock: Clock,
        rules: ReplicationRules,
        trials: TargetTrials,
    ) -> None:
        self._trials = trials
        self._rules = rules
        self._failed = failed
        self._targets = targets
        self._buckets = buckets
        self._clock = clock

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="targets",
            summary="List the outbound targets with their status.",
            serve=self._list,
            action="objstore:ListTargets",
        )
        yield Operation(
            method="POST",
            path="targets",
            summary="Add or replace an outbound target.",
            serve=self._add,
            action=_MANAGE,
        )
        yield Operation(
            method="POST",
            path="targets/{name}/test",
            summary="Send a test event to a target, or try the requests of replication on an S3 target.",
            serve=self._test,
            action=_MANAGE,
        )
        yield Operation(
            method="POST",
            path="targets/{name}/skip",
            summary="Discard one event that a target rejects, so that the bucket's later events are sent.",
            serve=self._skip,
            action=_MANAGE,
        )
        yield Operation(
            method="DELETE",
            path="targets/{name}",
            summary="Remove a target. Buckets that use it keep their undelivered changes.",
            serve=self._remove,
            action=_MANAGE,
        )
        yield Operation(
            method="GET",
            path="buckets/{bucket}/notification-targets",
            summary="List the ARNs that a bucket's notification rules may name.",
            serve=self._of_bucket,
        )

    async def _list(self, principal: AdminPrincipal, query: TargetQuery) -> Targets:
        targets = await self._targets.list()
        shown = await asyncio.gather(
            *(self._shown(one, principal.region, probes=query.probe) for one in targets)
        )
        shown += [
            TargetStatus(name, "", "", "", {}, [], "api", "offline", _UNREADABLE)
            for name in await self._targets.unreadable()
        ]
        kinds = [
            TargetKindInfo(
                name,
                kind.example_url,
                [TargetOption(*one[:5], list(one.choices)) for one in kind.options],
            )
            for name, kind in KINDS.items()
        ]
        return Targets(shown, kinds)

    async def _add(self, principal: AdminPrincipal, new: NewTarget) -> TargetStatus:
        options = {name: value for name, value in new.options.items() if value}
        target = Target(new.name, new.kind, new.url, options)
        await self._rules.require_may_define(principal.caller, target)
        if not await self._targets.put(target, replace=new.replace):
            text = f"A target named {new.name} exists. Choose another name, or replace it."
            raise ConsoleError(409, "TargetExists", text)
        return await self._shown(target, principal.region, probes=True)

    async def _test(self, _principal: AdminPrincipal, request: TargetName) -> TargetTest:
        target = await self._targets.find(request.name)
        if target is None:
            raise _no_such_target(request.name)
        if request.bucket and (target.takes_events or not _REMOTE_NAME.fullmatch(request.bucket)):
            text = "`bucket` must be the name of a bucket behind an S3 target."
            raise ConsoleError(400, "InvalidArgument", text)
        started_s = self._clock.monotonic_s()
        problem, warning = await probe_target(target, self._clock, sends=True, timeout_s=_TEST_S)
        warnings = [warning] if warning else []
        if not (problem or target.takes_events):
            left_s = max(_PROBE_S, round(started_s + _TEST_S - self._clock.monotonic_s()))
            errors, warnings = await self._trials.run(target, request.bucket, left_s)
            problem = "; ".join(errors)
        return TargetTest(not problem, problem, "; ".join(warnings), warnings)

    async def _skip(self, principal: AdminPrincipal, event: FailedEvent) -> Nothing:
        bucket = await self._bucket(event.bucket)
        shows_keys = may_list(principal, bucket)
        await self._failed.skip(bucket, event.name, event.key, principal.now, shows_keys=shows_keys)
        return Nothing()

    async def _bucket(self, name: str) -> BucketRecord:
        bucket = await self._buckets.find(name)
        if bucket is None:
            raise NoSuchBucket(bucket_name=name)
        return bucket

    async def _remove(self, _principal: AdminPrincipal, request: TargetRemoval) -> Nothing:
        if not await self._targets.remove(request.name):
            raise _no_such_target(request.name)
        return Nothing()

    async def _of_bucket(self, principal: AdminPrincipal, request: TargetBucket) -> TargetArns:
        bucket = await self._bucket(request.bucket)
        principal.require("PutBucketNotificationConfiguration", bucket)
        return TargetArns(
            [
                TargetArn(one.name, one.kind, one.arn(principal.region))
                for one in await self._targets.list()
                if one.takes_events
                and serves(one, bucket)
                and is_granted(one, principal.caller.principal.account)
            ]
        )

    async def _shown(self, target: Target, region: str, *, probes: bool) -> TargetStatus:
        secret = {option.name for option in KINDS[target.kind].options if option.is_secret}
        problem = ""
        if probes:
            problem = await target_problem(target, self._clock, sends=False, timeout_s=_PROBE_S)
        return TargetStatus(
            target.name,
            target.kind,
            target.arn(region),
            target.address,
            {name: value for name, value in target.options.items() if name not in secret},
            sorted(secret & target.options.keys()),
            target.source,
            "offline" if problem else "online" if probes else "unknown",
            problem,
        )


def _no_such_target(name: str) -> ConsoleError:
    return ConsoleError(404, "NoSuchTarget", f"No target is named {name}.")
