"""Overrides of product constants and of the set of timeouts, so that tests can use smaller sizes and shorter waits.

Run as a module, this is the entry point of worker processes: they get the overrides of their main process.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import pkgutil
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from types import ModuleType
from typing import Any, Final

import objstore
from objstore.runtime import timeouts

__all__ = ["BUSY_MACHINE", "TUNED", "import_product", "index_modules", "tune", "with_timeouts"]

TUNED: Final = "TUNED_CONSTANTS"
"""The environment variable that passes the overrides to worker processes."""
_TIMEOUT: Final = "timeout:"
_FACTOR_MAX: Final = 20
_REQUEST_DEADLINES: Final = ("commit_s", "retry_s")
"""They only end a request, so a longer one hides no failure from the product."""
_LIBRARIES: Final = ("encodings.ascii", "encodings.idna", "uvicorn.lifespan.off")
_modules_by_global: Final[dict[str, list[ModuleType]]] = {}


def with_timeouts(**seconds: float) -> dict[str, float]:
    """Return the overrides for fields of `Timeouts`. Reject a value that would switch the detection of a failure off."""
    for name, value in seconds.items():
        longest_s = _FACTOR_MAX * getattr(timeouts.Timeouts(), name)
        if value > longest_s and name not in _REQUEST_DEADLINES:
            raise ValueError(f"{name} may be at most {longest_s:g} in a test")
    return {_TIMEOUT + name: value for name, value in seconds.items()}


BUSY_MACHINE: Final = with_timeouts(stall_s=timeouts.Timeouts().mirror_stall_s)
"""For tests in which no drive hangs. Tests share a disk, so a drive gets as long as the product allows for the mirror."""


def tune(constants: Mapping[str, Any], assign: Callable[[Any, str, Any], None] = setattr) -> None:
    """Set constants by dotted name in this process. An override of a definition also reaches the modules that import it."""
    fields = {k.removeprefix(_TIMEOUT): v for k, v in constants.items() if k.startswith(_TIMEOUT)}
    if fields:
        assign(timeouts, "current", timeouts.current._replace(**fields))
    constants = {path: value for path, value in constants.items() if not path.startswith(_TIMEOUT)}
    scopes = {path: pkgutil.resolve_name(path.rpartition(".")[0]) for path in constants}
    everything = [] if _modules_by_global else _product_modules()
    for path, value in constants.items():
        scope, name = scopes[path], path.rpartition(".")[2]
        old, modules = getattr(scope, name), _modules_by_global.get(name, everything)
        if scope in modules and name in scope.__annotations__:
            for module in modules:
                if vars(module).get(name) is old and name not in module.__annotations__:
                    assign(module, name, value)
        assign(scope, name, value)


@cache
def import_product() -> None:
    """Import every module of the product."""
    for name in _LIBRARIES:
        importlib.import_module(name)
    for module in pkgutil.walk_packages(objstore.__path__, "objstore."):
        if not module.name.startswith("objstore.testing") and "__main__" not in module.name:
            with suppress(ImportError):  # It needs an optional library.
                importlib.import_module(module.name)


def index_modules() -> None:
    """Spare `tune` its search of all modules, which makes a fork copy their memory. The whole product must be imported."""
    for module in _product_modules():
        for name in vars(module):
            _modules_by_global.setdefault(name, []).append(module)


def _product_modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.items() if name.startswith("objstore.")]


if __name__ == "__main__":
    # `main` does the same to shorten its imports, but the overrides need those imports first.
    gc.disable()
    sys.modules["rich"] = None  # type: ignore[assignment]  # makes its import fail
    import objstore.metadata.workers.serving_board
    from objstore.server.workers.entry import main

    tune(json.loads(os.environ[TUNED]))
    main()
