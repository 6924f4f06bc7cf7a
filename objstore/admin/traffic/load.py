"""The admin API operation `GET load`: the busiest tenants and buckets of the whole store."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Annotated

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.traffic.rate_limits import reaches
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import account_named
from objstore.model.rate_limits import Subject
from objstore.scheduling.usage import WINDOW_S, Usage, UsageReport
from objstore.service.access.identities import Identities
from objstore.service.registry import BucketRegistry

__all__ = ["Load", "SubjectLoad", "load_operation"]


class LoadQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How many tenants and how many buckets to return."""

    limit: Annotated[int, msgspec.Meta(ge=1, le=500)] = 10


class SubjectLoad(msgspec.Struct, frozen=True):
    """The recent S3 requests of one tenant, or to one bucket."""

    kind: str
    """As in a rate limit, or `anonymous` with the name of a bucket."""
    name: str
    account: str
    requests_per_s: float
    """Without the rejected ones."""
    bytes_per_s: float
    time_percent: float
    """Its share of the estimated server time of all requests."""
    wait_ms: float
    """The mean time for which a request waited for its turn or for a rate limit."""
    rejected_per_s: float
    """Requests that got `SlowDown` instead of waiting longer."""


class Load(msgspec.Struct, frozen=True):
    """The tenants and the buckets that took the most server time, the busiest first."""

    window_s: int
    """The period that the figures cover."""
    tenants: list[SubjectLoad]
    buckets: list[SubjectLoad]
    silent: list[str]
    """The addresses of nodes that did not respond. Their requests are not counted."""


def load_operation(
    collect: Callable[[], Awaitable[tuple[UsageReport, list[str]]]],
    directory: Directory,
    identities: Identities,
    registry: BucketRegistry,
) -> Operation:
    async def owner_of(subject: Subject) -> str:
        if subject.kind == "account":
            return account_named(subject.name)
        if subject.account_id:
            return directory.account_numbered(subject.account_id) or ""
        bucket = await registry.find(subject.name) if subject.name else None
        return "" if bucket is None else bucket.owner

    async def serve(principal: AdminPrincipal, query: LoadQuery) -> Load:
        report, silent = await collect()
        load = Load(WINDOW_S, [], [], silent)
        for text, usage in report.subjects.items():
            subject = Subject.parse(text)
            rows = load.buckets if subject.kind == "bucket" else load.tenants
            if len(rows) < query.limit and reaches(principal, owner := await owner_of(subject)):
                rows.append(_row(subject, identities.display_name(owner), usage, report.total))
        return load

    return Operation(
        method="GET",
        path="load",
        summary="Get the tenants and buckets that cause the most load right now.",
        serve=serve,
        action="objstore:GetLoad",
    )


def _row(subject: Subject, account: str, usage: Usage, total: Usage) -> SubjectLoad:
    # A long transfer can be the only work in the window, and counts as one request.
    wait_ms = 1000 * usage.waited_s / max(usage.requests, 1 / (WINDOW_S + 1))
    percent = 100 * usage.cost_s / (total.cost_s or 1)
    figures = max(0, usage.requests - usage.shed), usage.size_bytes, percent, wait_ms, usage.shed
    return SubjectLoad(subject.kind, subject.name, account, *(round(one, 2) for one in figures))
