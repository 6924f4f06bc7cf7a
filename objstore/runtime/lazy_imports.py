"""Lazy imports: slow modules that a server loads after its start.

A server preloads every module that it can need later. Otherwise an in-place upgrade would mix two releases in one process. So a
module that is imported inside a function after the start must be listed here, which a test checks. Only the optional extras
(botocore, broker clients and pyarrow) are not preloaded, because they are large and import nothing of ours.

Use a lazily loaded library through its `_LazyModule`, or call `load` before importing a module that imports it. If two threads
import a package with circular imports, one can see a partly initialized module, so `load` holds a lock for the package.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from threading import Lock
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

__all__ = [
    "HAS_ZSTD",
    "MAIN_PROCESS_MODULES",
    "REQUEST_MODULES",
    "aead",
    "aio_pika",
    "aiohttp",
    "aiokafka",
    "anycrc",
    "argon2",
    "awscrt_checksums",
    "cramjam",
    "crypto_errors",
    "hashes",
    "hkdf",
    "jwt",
    "load",
    "nats",
    "preload",
    "prometheus",
    "prometheus_exposition",
    "redis",
    "yarl",
    "zstd",
]

_ZSTD: Final = "compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd"
HAS_ZSTD: Final = bool(find_spec(_ZSTD.partition(".")[0]) and find_spec(_ZSTD))
"""Otherwise cramjam takes its place. The backport is optional, because it changes the Accept-Encoding of urllib3 and aiohttp."""

REQUEST_MODULES: Final = (
    "anycrc",
    "awscrt.checksums",
    "cryptography.exceptions",
    "cryptography.hazmat.primitives.ciphers.aead",
    "cryptography.hazmat.primitives.hashes",
    "cryptography.hazmat.primitives.kdf.argon2",
    "cryptography.hazmat.primitives.kdf.hkdf",
    "jwt",
    _ZSTD if HAS_ZSTD else "cramjam",
    "objstore.api.minio.app",
    "objstore.encryption.transit",
    "objstore.iceberg.app",
)
"""Needed by every process that serves requests."""

MAIN_PROCESS_MODULES: Final = (
    "aiohttp",
    "prometheus_client.core",
    "prometheus_client.exposition",
    "starlette.routing",
    "yarl",
    "objstore.admin.store.jobs",
    "objstore.admin.store.nodes",
    "objstore.admin.store.scrub",
    "objstore.bucket_replication.delivery",
    "objstore.integrity.scrub.local",
    "objstore.integrity.scrub.pruning",
    "objstore.integrity.scrub.run",
    "objstore.integrity.scrub.search",
    "objstore.health.report",
    "objstore.health.summary",
    "objstore.health.voter_survey",
    "objstore.observability.endpoints",
    "objstore.outbound.senders.amqp",
    "objstore.outbound.senders.kafka",
    "objstore.outbound.senders.mqtt",
    "objstore.outbound.senders.nats",
    "objstore.outbound.senders.redis",
    "objstore.outbound.senders.webhook",
    "objstore.server.admin_operations",
    "objstore.server.backends.capacity",
    "objstore.server.console.mount",
)
"""Needed by the jobs, the admin API and the metrics, which worker processes do not run. Libraries come first, for their locks."""

_LOCKS: Final = dict.fromkeys(("cryptography", "jwt"), Lock())
"""By package. PyJWT imports `cryptography`, so they share a lock."""


def load(name: str) -> ModuleType:
    """Import a module while holding the lock of its package. This call blocks."""
    with _LOCKS.setdefault(name.partition(".")[0], Lock()):
        return import_module(name)


def preload(names: Iterable[str]) -> None:
    """Import modules. This call blocks."""
    for name in names:
        with suppress(ImportError):  # The first use reports the error.
            load(name)


class _LazyModule:
    """A proxy that imports a module when one of its attributes is first used."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        value = getattr(load(self._name), attribute)
        setattr(self, attribute, value)
        return value


if TYPE_CHECKING:
    import aio_pika
    import aiohttp
    import aiokafka
    import anycrc
    import cramjam
    import jwt
    import nats.aio.client
    import nats.aio.msg
    import redis.asyncio
    import redis.asyncio.retry
    import redis.backoff
    import yarl
    from awscrt import checksums as awscrt_checksums
    from cryptography import exceptions as crypto_errors
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.ciphers import aead
    from cryptography.hazmat.primitives.kdf import argon2, hkdf
    from prometheus_client import core as prometheus
    from prometheus_client import exposition as prometheus_exposition

    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd
else:
    aead = _LazyModule("cryptography.hazmat.primitives.ciphers.aead")
    aio_pika = _LazyModule("aio_pika")
    aiohttp = _LazyModule("aiohttp")
    aiokafka = _LazyModule("aiokafka")
    anycrc = _LazyModule("anycrc")
    argon2 = _LazyModule("cryptography.hazmat.primitives.kdf.argon2")
    awscrt_checksums = _LazyModule("awscrt.checksums")
    cramjam = _LazyModule("cramjam")
    crypto_errors = _LazyModule("cryptography.exceptions")
    hashes = _LazyModule("cryptography.hazmat.primitives.hashes")
    hkdf = _LazyModule("cryptography.hazmat.primitives.kdf.hkdf")
    jwt = _LazyModule("jwt")
    nats = _LazyModule("nats")
    prometheus = _LazyModule("prometheus_client.core")
    prometheus_exposition = _LazyModule("prometheus_client.exposition")
    redis = _LazyModule("redis")
    yarl = _LazyModule("yarl")
    zstd = _LazyModule(_ZSTD)
