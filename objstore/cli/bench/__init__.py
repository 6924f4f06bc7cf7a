"""The benchmark `objstore-node bench`: measures any S3 endpoint with a low-overhead load generator.

This package imports nothing: the command line imports `command` for its help, and that imports the rest when it runs.
"""

from __future__ import annotations

__all__: list[str] = []
