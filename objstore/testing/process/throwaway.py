"""The setting `throwaway`: a lenient, unsynced test server that the ordinary command line starts."""

from __future__ import annotations

import atexit
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec import structs

from objstore.config.root_keys import DEV_ACCESS_KEY, DEV_SECRET_KEY
from objstore.config.settings import Secret, Settings
from objstore.model.startup import StartupError
from objstore.storage.scratch_folder import ScratchFolder
from objstore.testing.process.any_credentials import ANY_SECRET, accept_any_credentials
from objstore.testing.process.lenient import lenient_settings, relax_limits
from objstore.testing.process.localstack import READY_LINE, LocalStackApp, with_localstack_hosts
from objstore.testing.process.unsynced import stop_syncing

if TYPE_CHECKING:
    from objstore.observability.health import Readiness
    from objstore.server.launch import NodeOpener
    from objstore.server.node import Node

__all__ = ["relax_limits", "throwaway_node"]

_OTHER_ROOT: Final = "objstore-root"
_NOTICE: Final = (
    "THROWAWAY     For tests only. Nothing is synced, and all data is deleted when the server stops. "
    "Any made-up credentials give full access to anyone who can reach it."
)


def throwaway_node(settings: Settings, open_node: NodeOpener) -> tuple[Settings, NodeOpener]:
    """Patch this process, and return the settings and the opener of a new, temporary store. Raises `StartupError`."""
    try:
        scratch = ScratchFolder()
    except OSError as error:
        raise StartupError(
            f"the temporary data directory cannot be created: {error}",
            next_step="set TMPDIR to a writable directory; in a read-only container, use `docker run --tmpfs /tmp`",
        ) from error
    atexit.register(scratch.close)
    stop_syncing()
    accept_any_credentials()
    storage = replace(settings.storage, dirs=(scratch.path,))
    if storage.trash_retention_s == Settings().storage.trash_retention_s:
        storage = replace(storage, trash_retention_s=60.0)  # long enough for downloads in flight
    settings = replace(
        settings,
        storage=storage,
        listen=with_localstack_hosts(settings.listen),
        s3=replace(settings.s3, signature_v2=True),
        dev=True,
    )
    settings, notices = _with_setup(lenient_settings(settings, scratch.path))
    return settings, partial(_open, open_node, notices)


def _with_setup(settings: Settings) -> tuple[Settings, list[str]]:
    """Load the setup file in place of the node, which would insist on its secrets. Also return lines for the banner."""
    if settings.s3.setup_file is None:
        return settings, []
    from objstore.server import node  # noqa: PLC0415 - `relax_limits` is imported before the settings are checked
    from objstore.setup.file import Setup, load_setup  # noqa: PLC0415 - optional, and slow to import
    from objstore.testing.process.setup_file import for_tests  # noqa: PLC0415 - see above

    read, notices = load_setup(settings.s3.setup_file, needs_secrets=False), []
    keys = [key.access_key for _, _, key in read.file.key_pairs()]
    if absent := [key for key in keys if key not in read.secrets]:
        notices.append(
            f"Any secret    is accepted for the declared keys whose secrets are absent: {', '.join(absent)}"
        )
    if DEV_ACCESS_KEY in keys and not settings.access.root_access_key:
        root: Any = {"root_access_key": _OTHER_ROOT, "root_secret_key": Secret(DEV_SECRET_KEY)}
        settings = replace(settings, access=replace(settings.access, **root))
        notices.append(
            f"Root key      is {_OTHER_ROOT}, because the file declares {DEV_ACCESS_KEY}"
        )
    secrets = dict.fromkeys(absent, ANY_SECRET) | read.secrets
    settings, setup = for_tests(settings, Setup(read.file, secrets))
    node._configured_setup = lambda *_: setup  # noqa: SLF001 - both `serve` and `server` pass there
    return replace(settings, s3=replace(settings.s3, setup_file=None)), notices


@asynccontextmanager
async def _open(
    open_node: NodeOpener, more: list[str], settings: Settings, readiness: Readiness
) -> AsyncIterator[Node]:
    async with open_node(settings, readiness) as node:
        notices = (one for one in node.notices if not one.startswith("Durability"))
        app = LocalStackApp(node, settings.listen)
        yield structs.replace(node, app=app, notices=(_NOTICE, *notices, *more, READY_LINE))
