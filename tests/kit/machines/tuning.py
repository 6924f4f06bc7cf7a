"""Overrides of product constants, so that tests can use smaller sizes and shorter waits.

Run as a module, this is the entry point of worker processes: they get the overrides of their main process.
"""

from __future__ import annotations

import json
import os
import pkgutil
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

__all__ = ["TUNED", "tune"]

TUNED: Final = "TUNED_CONSTANTS"
"""The environment variable that passes the overrides to worker processes."""


def tune(constants: Mapping[str, Any], assign: Callable[[Any, str, Any], None] = setattr) -> None:
    """Set constants by dotted name in this process. An override of a definition also reaches the modules that import it."""
    scopes = {path: pkgutil.resolve_name(path.rpartition(".")[0]) for path in constants}
    modules = [module for name, module in sys.modules.items() if name.startswith("objstore.")]
    for path, value in constants.items():
        scope, name = scopes[path], path.rpartition(".")[2]
        old = getattr(scope, name)
        if scope in modules and name in scope.__annotations__:
            for module in modules:
                if vars(module).get(name) is old and name not in module.__annotations__:
                    assign(module, name, value)
        assign(scope, name, value)


if __name__ == "__main__":
    import objstore.metadata.workers.serving_board  # noqa: F401 - its memory layout must be that of the main process
    from objstore.server.workers.entry import main

    tune(json.loads(os.environ[TUNED]))
    main()
