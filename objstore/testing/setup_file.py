"""The public names of `process.setup_file`. They load at their first use, because they need the server's dependencies."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from objstore.testing.process.setup_file import load_test_setup, with_master_keys

__all__ = ["load_test_setup", "with_master_keys"]


def __getattr__(name: str) -> object:
    """Import a public name at its first use, so that importing this module does not need the server's dependencies."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from objstore.testing.process import setup_file  # noqa: PLC0415 - see above

    return getattr(setup_file, name)
