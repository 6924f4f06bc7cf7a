"""The node of `objstore-node server`, which stands in for a MinIO server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

import structlog
from msgspec import structs

from objstore.config.addresses import parse_address
from objstore.config.settings import Settings
from objstore.minio_takeover.translation import Translation
from objstore.model.instant import Clock
from objstore.observability.readiness import Readiness
from objstore.server.banner import endpoint_url
from objstore.server.environment_targets import register_environment_targets
from objstore.server.node import Node, open_node
from objstore.service.targets.registry import TargetRegistry

__all__ = ["open_translated"]

_STAND_IN: Final = "objstore runs in place of MinIO Object Storage Server"

_log = structlog.get_logger("objstore.serve")


@asynccontextmanager
async def open_translated(
    translation: Translation, settings: Settings, readiness: Readiness, *, clock: Clock
) -> AsyncIterator[Node]:
    """Open the node as `serve` does, and add what a MinIO user expects.

    That is a cluster secret from the root keys, the notification targets from the environment, and MinIO's banner lines.
    """
    target_lines: list[str] = []

    async def add_targets(registry: TargetRegistry) -> None:
        lines = await register_environment_targets(
            registry, translation.targets, is_standalone=not settings.cluster.join
        )
        target_lines.extend(lines)

    async with AsyncExitStack() as while_serving:
        with ExitStack() as while_opening:
            if translation.derived_secret_file is not None:
                while_opening.enter_context(
                    _derived_secret(translation.derived_secret_file, settings)
                )
            node = await while_serving.enter_async_context(
                open_node(settings, readiness, clock=clock, add_targets=add_targets)
            )
        minio_lines = _banner_lines(settings, translation.ignored, node.offline_count)
        notices = (*node.notices, *target_lines, *translation.notices, *minio_lines)
        # Newer MinIO releases print their banner to standard error, and test harnesses wait for it there.
        _log.info(f"{_STAND_IN}. {_api_line(settings)}")
        yield structs.replace(node, notices=notices)


@contextmanager
def _derived_secret(file: Path, settings: Settings) -> Iterator[None]:
    """Derive the cluster secret from the root keys, and write it to `file` for the node that opens in this block.

    The root keys may have changed, so the file keeps the previous secret too, until the block has ended without an error.
    """
    from objstore.config.minio import cluster  # noqa: PLC0415 - for clusters only

    secret = cluster.derive_secret(settings.access)
    cluster.store_secret(file, secret, keep_previous=True)
    _log.info(
        "cluster_secret_derived",
        file=str(file),
        hint="if nodes report different cluster secrets, their root keys differ",
    )
    with cluster.explaining_secret_errors():
        yield
    cluster.store_secret(file, secret, keep_previous=False)


def _banner_lines(settings: Settings, ignored: Sequence[str], offline_count: int) -> Iterator[str]:
    """Yield a line on the ignored variables, and lines in the exact form that Testcontainers modules and scripts wait for."""
    if ignored:
        yield f"IGNORED       {', '.join(ignored)}"
    yield _STAND_IN
    yield _api_line(settings)
    online_count = max(0, len(settings.storage.all_dirs) - offline_count)
    yield f"Status:         {online_count} Online, {offline_count} Offline."


def _api_line(settings: Settings) -> str:
    """Return MinIO's banner line with the S3 endpoint, such as `API: http://127.0.0.1:9000`."""
    address = parse_address(settings.listen.address)
    is_tls = settings.listen.tls_cert is not None
    return f"API: {endpoint_url(address, is_tls=is_tls)}"
