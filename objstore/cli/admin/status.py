"""The command `status`: prints the server's health report, and exits by its verdict."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING, Final

import click
import msgspec

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.drives import drive_lines
from objstore.cli.errors import RequestError
from objstore.cli.healing import work_text
from objstore.cli.output import echo, echo_response, scheme_text, space_line, with_store
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.drive_management.monitoring.space_meter import Space

__all__ = ["read_details", "space_lines", "status"]

_SPACE_S: Final = 5.0
_SIZES: Final = ("logical_bytes", "physical_bytes", "is_physical_partial", "breakdown")


@admin_command(
    click.Group(),
    "status",
    "Show the health of the store: drives, problems, background jobs, size and fault tolerance.\n\n"
    "The last lines say which requests work, what one more failure would cost, and what to do. `tolerance` has the details "
    "of the fault tolerance.\n\n"
    "It needs the permission objstore:GetCluster, and objstore:GetActivity to list the jobs.\n\n"
    "Exit code: 0 healthy; 1 there is a problem, a check could not be made, or the store is stopped; "
    "2 the store cannot be reached.",
    "status",
    reads=True,
)
async def status(client: api.Client, *, is_json: bool) -> int:
    from objstore.health.summary import summary_lines  # noqa: PLC0415 - keeps --help fast

    # In this order, the problems include the losses of every rebuild that is shown as finished.
    activity = await api.optional(client, api.Activity, "activity", "Jobs are not listed")
    cluster = await api.get(client, api.Cluster, "cluster")
    report = await _health(client)
    policies, space = await read_details(client)
    lines = chain(
        _status_lines(cluster, report, activity),
        space_lines(space),
        *(one.lines() for one in (policies.policy_warnings if policies else ())),
        report.backup.lines() if report.backup else (),
        summary_lines(report),
        [f"Health: {report.health}"],
    )
    document = api.raw(cluster) | (api.raw(activity) if activity else {})
    document |= (
        {name: value for name, value in api.raw(space).items() if name in _SIZES} if space else {}
    )
    document |= api.raw(policies) if policies else {"policy_warnings": []}
    document |= {"health": report.health, "problems": _by_name(report)}
    document["fault_tolerance"] = msgspec.to_builtins(report.fault_tolerance)
    document["backup"] = msgspec.to_builtins(report.backup)
    echo_response(document, map(with_store, lines), is_json=is_json)
    if client.has_store_open:
        echo("No server is running. This is the state of the stopped store.", err=True)
    return 0 if report.is_healthy() else 1


async def _health(client: api.Client) -> api.HealthReport:
    """Get the report. For an older server, build it from what the server offers."""
    try:
        return await api.get(client, api.HealthReport, "health")
    except RequestError as error:
        if error.code != "NoSuchPath":
            raise
    from objstore.health.diagnosis import Problem  # noqa: PLC0415 - keeps --help fast
    from objstore.health.report import conclude  # noqa: PLC0415 - likewise

    tolerance = await api.optional(
        client, api.FaultTolerance, "tolerance", "The fault tolerance is unknown"
    )
    found = (await api.get(client, api.Cluster, "cluster")).problems
    found |= {} if tolerance else {"unknown": "the fault tolerance could not be checked"}
    problems = [Problem(name=name, text=text) for name, text in found.items()]
    return conclude(api.HealthReport(problems=problems, fault_tolerance=tolerance))


async def read_details(client: api.Client) -> tuple[api.PolicyWarnings | None, api.Capacity | None]:
    """Get the policy warnings and the size of the data, which do not affect the verdict."""
    policies = await api.optional(
        client, api.PolicyWarnings, "policy-warnings", "Stored policies were not checked"
    )
    size = await api.optional(
        client, api.Capacity, "capacity", "The size of the data is unknown", _SPACE_S
    )
    return policies, size if size and "physical_bytes" in api.raw(size) else None


def space_lines(space: api.Capacity | Space | None) -> Iterator[str]:
    if space is not None:
        is_partial = space.is_physical_partial
        yield space_line(space.logical_bytes, space.physical_bytes, is_physical_partial=is_partial)
        yield from space.breakdown.lines() if space.breakdown else ()


def _by_name(report: api.HealthReport) -> dict[str, str]:
    texts: dict[str, list[str]] = {}
    for one in report.problems:
        where = f" (on {', '.join(one.nodes)})" if one.nodes else ""
        texts.setdefault(one.name, []).append(one.text + where)
    return {name: "; ".join(found) for name, found in texts.items()}


def _status_lines(
    cluster: api.Cluster, report: api.HealthReport, activity: api.Activity | None
) -> Iterator[str]:
    kinds: dict[str, list[bool]] = {}
    has_roles = any(drive.role == CATALOG_ROLE for drive in cluster.drives)
    by_role = sorted(cluster.drives, key=lambda drive: drive.role == CATALOG_ROLE)
    for drive in by_role:
        kinds.setdefault(f"{drive.role} drive" if has_roles else "drive", []).append(drive.is_up)
    counts = [f"{sum(up)} of {counted(len(up), kind)}" for kind, up in kinds.items()]
    drives = f"{' and '.join(counts) or '0 of 0 drives'} online"
    yield f"{cluster.state}, {drives}, objects stored as {scheme_text(cluster.scheme)}"
    yield from drive_lines(cluster)
    if [drive.role for drive in by_role] == [DATA_ROLE, CATALOG_ROLE]:
        data, catalog = (drive.directory for drive in by_role)
        yield f"The store depends on both {data} and {catalog}: if either fails, you need a backup."
    for name, problem in _by_name(report).items():
        yield f"{name}: {problem}"
    running = "waits for the server" if cluster.state == "stopped" else "is running"
    for job in (*activity.jobs, *activity.other_jobs) if activity else ():
        if job.is_paused:
            yield f"Job {job.name} is paused{work_text(job)}"
        elif job.is_running:
            yield f"Job {job.name} {running}{work_text(job)}"
        if job.error:
            yield f"Job {job.name} failed and is being retried: {job.error}"
