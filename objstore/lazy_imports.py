"""Lazy imports: slow modules that a server imports on first use or soon after its start.

A background thread preloads them before an upgrade can replace their files. If two threads import modules with circular imports,
one can see a partly initialized module, so every importer holds the lock of the package.
"""

from __future__ import annotations

from collections.abc import Container
from contextlib import suppress
from importlib import import_module
from threading import Lock
from typing import Final

__all__ = ["LAZY_IMPORTS", "importing", "preload_lazy_imports"]

LAZY_IMPORTS: Final = (
    "awscrt.checksums",
    "cryptography.exceptions",
    "cryptography.hazmat.primitives.ciphers.aead",
    "cryptography.hazmat.primitives.kdf.hkdf",
    "jwt",
    "prometheus_client.core",
    "prometheus_client.exposition",
    "starlette.routing",
)
"""Each takes up to 0.2 seconds to import."""

_LOCKS: Final = {name.partition(".")[0]: Lock() for name in LAZY_IMPORTS}


def importing(package: str) -> Lock:
    """Return the lock to hold while importing from a package."""
    return _LOCKS[package]


def preload_lazy_imports(unused: Container[str] = ()) -> None:
    """Import all lazily loaded modules, except those of the `unused` packages. This call blocks."""
    for name in LAZY_IMPORTS:
        package = name.partition(".")[0]
        if package not in unused:
            with suppress(ImportError), importing(package):  # The first use reports the error.
                import_module(name)
