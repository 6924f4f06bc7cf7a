"""The test kit that ships with objstore: a real S3 server for tests, pytest fixtures and a raw HTTP client."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from objstore.testing.server import S3Server, ServerFailed, TlsFiles

__all__ = ["S3Server", "ServerFailed", "TlsFiles"]

pytest_plugins = ("objstore.testing.pytest_plugin",)
"""This package is what pytest finds by itself, so that the plugin has its own name, and a suite that names it has it once."""


def __getattr__(name: str) -> object:
    """Load the server's side when it is asked for: pytest loads this package for everybody who has it installed."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from objstore.testing import server  # noqa: PLC0415 - see above

    return getattr(server, name)
