"""What a server imports when somebody first needs it: loaded soon after the start, before an upgrade can replace the files.

A thread loads it while the first requests come. Modules that import each other in a circle give the second of two threads a half
of them, so whoever imports one holds the lock of its package.
"""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module
from threading import Lock
from typing import Final

__all__ = ["LAZY_IMPORTS", "importing", "preload_lazy_imports"]

LAZY_IMPORTS: Final = (
    "awscrt.checksums",
    "cryptography.exceptions",
    "cryptography.hazmat.primitives.ciphers.aead",
    "jwt",
    "prometheus_client.core",
    "prometheus_client.exposition",
    "starlette.routing",
)
"""They take up to a fifth of a second each, for which a start does not wait."""

_LOCKS: Final = {name.partition(".")[0]: Lock() for name in LAZY_IMPORTS}


def importing(package: str) -> Lock:
    """Return what to hold while a module of a package is imported."""
    return _LOCKS[package]


def preload_lazy_imports() -> None:
    """Import them; blocks."""
    for name in LAZY_IMPORTS:
        with (
            suppress(ImportError),
            importing(name.partition(".")[0]),
        ):  # whoever needs it says what is missing
            import_module(name)
