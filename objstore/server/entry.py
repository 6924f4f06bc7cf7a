"""Released import path of `objstore.cli.entry`. Scripts that an older version installed still use it."""

from objstore.cli.entry import main

__all__ = ["main"]
