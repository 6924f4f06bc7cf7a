"""Admin API operations that apply and export a setup file. A file can grant anything, so only root may use them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.setup.export import export_setup
from objstore.setup.file import SetupError, decode_setup
from objstore.setup.plan import SetupChange
from objstore.setup.runner import SetupRunner, failure_of

__all__ = ["ExportedSetup", "SetupResult", "setup_operations"]


class SetupRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`setup` is the JSON `{"file": FILE, "secrets": {ACCESS_KEY: SECRET_KEY}}`, compressed with zlib, in Base64."""

    setup: str
    dry_run: bool = False


class SetupResult(msgspec.Struct, frozen=True):
    """What was changed, or would be."""

    changes: list[SetupChange]
    notes: list[str]
    is_unrelated: bool = False
    """The file removes identities, and shares no bucket or identity with the previous file."""


class ExportedSetup(msgspec.Struct, frozen=True):
    """A setup file without secrets, and what it cannot declare."""

    file: dict[str, Any]
    omitted: list[str]


def setup_operations(runner: SetupRunner) -> Iterator[Operation]:
    async def apply(_: AdminPrincipal, request: SetupRequest) -> SetupResult:
        try:
            plan = await (runner.plan if request.dry_run else runner.apply)(
                decode_setup(request.setup)
            )
        except SetupError as error:
            raise ConsoleError(400, "InvalidSetup", "\n".join(error.causes)) from error
        except UpgradeIncomplete:
            raise
        except ObjstoreError as error:
            raise ConsoleError(409, "SetupIncomplete", failure_of(error)) from error
        return SetupResult(plan.changes, plan.messages(), plan.is_unrelated())

    async def export(_: AdminPrincipal, __: Nothing) -> ExportedSetup:
        return ExportedSetup(*await export_setup(runner.store))

    summary = "Apply a setup file, or compare it with the store."
    yield Operation(
        method="POST", path="setup", summary=summary, serve=apply, action="objstore:ApplySetup"
    )
    summary = "Export the buckets and identities as a setup file."
    yield Operation(
        method="GET", path="setup", summary=summary, serve=export, action="objstore:ExportSetup"
    )
