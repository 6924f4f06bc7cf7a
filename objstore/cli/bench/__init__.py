"""The options and the output of `objstore-node bench`. The load generator is `objstore.bench`.

This package imports nothing: the command line imports `command` for its help, and that imports the rest when it runs.
"""

from __future__ import annotations

__all__: list[str] = []
