"""The admin API operations on the progress of imports."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.model.instant import Clock
from objstore.model.reports.import_progress import TEXT_MAX, ImportProgress, ImportState
from objstore.service.bucket_replication.imports import ImportReports, ImportStatus

__all__ = ["ImportList", "ImportName", "ImportReport", "import_operations"]


class ImportName(msgspec.Struct, frozen=True):
    """Identifies an import by its source and destination."""

    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-z-]{1,64}$")]


class ImportReport(ImportName, frozen=True):
    """The importer's current state."""

    source: Annotated[str, msgspec.Meta(max_length=TEXT_MAX)]
    state: ImportState
    progress: ImportProgress


class ImportList(msgspec.Struct, frozen=True):
    """The last 32 imports, newest first."""

    imports: list[ImportStatus]


def import_operations(reports: ImportReports, clock: Clock) -> Iterator[Operation]:
    async def get(_principal: AdminPrincipal, _: Nothing) -> ImportList:
        return ImportList(await reports.list(clock.now()))

    async def put(_principal: AdminPrincipal, sent: ImportReport) -> Nothing:
        await reports.put(
            ImportStatus(sent.id, sent.source, sent.state, clock.now(), sent.progress)
        )
        return Nothing()

    async def remove(_principal: AdminPrincipal, name: ImportName) -> Nothing:
        await reports.remove(name.id)
        return Nothing()

    yield Operation(
        method="GET",
        path="imports",
        summary="List the progress of imports into this store.",
        serve=get,
        action="objstore:ListImports",
    )
    yield Operation(
        method="PUT",
        path="imports/{id}",
        summary="Report the progress of an import.",
        serve=put,
        action="objstore:ReportImport",
    )
    yield Operation(
        method="DELETE",
        path="imports/{id}",
        summary="Remove the report of an import. This does not stop the importer.",
        serve=remove,
        action="objstore:ReportImport",
    )
