"""The test kit that ships with objstore: a real S3 server for tests, pytest fixtures and a raw HTTP client."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from objstore.testing.server import S3Server, ServerFailed, TlsFiles

__all__ = ["S3Server", "ServerFailed", "TlsFiles"]

pytest_plugins = ("objstore.testing.pytest_plugin",)
"""The pytest entry point is this package, so a suite that also lists the plugin module does not register it twice."""


def __getattr__(name: str) -> object:
    """Import a public name at its first use, because pytest loads this package in every project where it is installed."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from objstore.testing import server  # noqa: PLC0415 - see above

    return getattr(server, name)
