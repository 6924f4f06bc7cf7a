"""The node of `objstore-node server`, which stands in for a MinIO server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, nullcontext
from pathlib import Path

import structlog
from msgspec import structs

from objstore.config.addresses import parse_address
from objstore.config.settings import Settings
from objstore.minio_takeover.translation import Translation
from objstore.model.instant import Clock
from objstore.observability.health import Readiness
from objstore.server.banner import endpoint_url
from objstore.server.environment_targets import register_environment_targets
from objstore.server.node import Node, open_node
from objstore.service.targets.registry import TargetRegistry

__all__ = ["open_translated"]

_STAND_IN = "objstore runs in place of MinIO Object Storage Server"


@asynccontextmanager
async def open_translated(
    translation: Translation, settings: Settings, readiness: Readiness, *, clock: Clock
) -> AsyncIterator[Node]:
    """Open the node as `serve` does, with the derived cluster secret and additional banner lines."""
    lines: list[str] = []

    async def register(registry: TargetRegistry) -> None:
        targets, is_alone = translation.targets, not settings.cluster.join
        lines.extend(await register_environment_targets(registry, targets, is_standalone=is_alone))

    async with AsyncExitStack() as stack:
        file = translation.derived_secret_file
        with nullcontext() if file is None else _derived_secret(file, settings):
            opening = open_node(settings, readiness, clock=clock, add_targets=register)
            node = await stack.enter_async_context(opening)
        lines += translation.notices
        lines += _banner_lines(settings, translation.ignored, node.offline_count)
        # Newer MinIO releases print their banner to standard error, and test harnesses wait for it there.
        structlog.get_logger("objstore.serve").info(f"{_STAND_IN}. {_api_line(settings)}")
        yield structs.replace(node, notices=(*node.notices, *lines))


@contextmanager
def _derived_secret(file: Path, settings: Settings) -> Iterator[None]:
    """Provide the cluster secret for the start in this block. A successful start drops the previous secret."""
    from objstore.config.minio import cluster  # noqa: PLC0415

    secret = cluster.derive_secret(settings.access)
    cluster.store_secret(file, secret, keep_previous=True)
    structlog.get_logger("objstore.serve").info(
        "cluster_secret_derived",
        file=str(file),
        hint="if nodes report different cluster secrets, their root keys differ",
    )
    with cluster.explaining_secret_errors():
        yield
    cluster.store_secret(file, secret, keep_previous=False)


def _banner_lines(settings: Settings, ignored: Sequence[str], offline: int) -> Iterator[str]:
    """Yield the ignored variables, and lines in the exact form that Testcontainers modules and scripts wait for."""
    if ignored:
        yield f"IGNORED       {', '.join(ignored)}"
    yield _STAND_IN
    yield _api_line(settings)
    online = max(0, len(settings.storage.all_dirs) - offline)
    yield f"Status:         {online} Online, {offline} Offline."


def _api_line(settings: Settings) -> str:

    listen = settings.listen
    return f"API: {endpoint_url(parse_address(listen.address), is_tls=listen.tls_cert is not None)}"
