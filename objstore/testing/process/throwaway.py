"""The setting `throwaway`: a lenient, unsynced test server that the ordinary command line starts."""

from __future__ import annotations

import atexit
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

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
    from objstore.observability.readiness import Readiness
    from objstore.server.launch import NodeOpener
    from objstore.server.node import Node

__all__ = ["relax_limits", "throwaway_node"]

_FALLBACK_ROOT_ACCESS_KEY: Final = "objstore-root"
"""Root's access key if the setup file gives the default one to a user."""
_TRASH_RETENTION_S: Final = 60.0
"""How long the data of a deleted object is kept unless the user sets it. This is long enough for downloads in flight."""
_THROWAWAY_NOTICE: Final = (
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
        storage = replace(storage, trash_retention_s=_TRASH_RETENTION_S)
    settings = replace(
        settings,
        storage=storage,
        listen=with_localstack_hosts(settings.listen),
        s3=replace(settings.s3, signature_v2=True),
        dev=True,
    )
    settings = lenient_settings(settings, scratch.path)
    settings, setup_notices = _preload_setup_file(settings)
    return settings, partial(_open_throwaway_node, open_node, setup_notices)


def _preload_setup_file(settings: Settings) -> tuple[Settings, list[str]]:
    """Load the configured setup file, if there is one, and patch the node to apply it without reading it again.

    The node would require all of the file's secrets. Here, a key whose secret is absent accepts any secret. Return the adapted
    settings and the lines to add to the banner.
    """
    if settings.s3.setup_file is None:
        return settings, []
    from objstore.server import node  # noqa: PLC0415 - `relax_limits` is imported before the settings are checked
    from objstore.setup.file import Setup, load_setup  # noqa: PLC0415 - optional, and slow to import
    from objstore.testing.process.setup_file import for_tests  # noqa: PLC0415 - see above

    loaded = load_setup(settings.s3.setup_file, needs_secrets=False)
    notices = []
    declared_keys = [key.access_key for _section, _holder, key in loaded.file.key_pairs()]
    keys_without_secret = [key for key in declared_keys if key not in loaded.secrets]
    if keys_without_secret:
        names = ", ".join(keys_without_secret)
        notices.append(
            f"Any secret    is accepted for the declared keys whose secrets are absent: {names}"
        )
    if DEV_ACCESS_KEY in declared_keys and not settings.access.root_access_key:
        access = replace(
            settings.access,
            root_access_key=_FALLBACK_ROOT_ACCESS_KEY,
            root_secret_key=Secret(DEV_SECRET_KEY),
        )
        settings = replace(settings, access=access)
        notices.append(
            f"Root key      is {_FALLBACK_ROOT_ACCESS_KEY}, because the file declares {DEV_ACCESS_KEY}"
        )
    secrets = dict.fromkeys(keys_without_secret, ANY_SECRET) | loaded.secrets
    settings, setup = for_tests(settings, Setup(loaded.file, secrets))
    node._configured_setup = lambda *_: setup  # noqa: SLF001 - both `serve` and `server` pass there
    settings = replace(settings, s3=replace(settings.s3, setup_file=None))
    return settings, notices


@asynccontextmanager
async def _open_throwaway_node(
    open_node: NodeOpener, setup_notices: list[str], settings: Settings, readiness: Readiness
) -> AsyncIterator[Node]:
    """Open the node during the block, with responses to LocalStack's probes and with the banner of a throwaway server."""
    async with open_node(settings, readiness) as node:
        # The usual line about durability would be false, because nothing is synced.
        node_notices = [line for line in node.notices if not line.startswith("Durability")]
        notices = (_THROWAWAY_NOTICE, *node_notices, *setup_notices, READY_LINE)
        app = LocalStackApp(node, settings.listen)
        yield structs.replace(node, app=app, notices=notices)
