"""SlipCover for Python 3.11, with a cache of the instrumented bytecode. Later versions of Python need no instrumentation.

Instrumenting the product takes each process about 10 seconds. Probes cannot be serialized, so the cache has the position and
line of each probe instead. This depends on internals of the locked version of SlipCover.
"""

from __future__ import annotations

import hashlib
import marshal
import sys
import uuid
from pathlib import Path
from types import CodeType
from typing import Any

import slipcover
from slipcover import probe

__all__ = ["CachingMeter"]

_VERSIONS = f"{sys.version} {slipcover.__version__}".encode() + Path(__file__).read_bytes()
_REPRODUCIBLE_FORMAT = 2
"""Later formats of `marshal` depend on reference counts."""


class CachingMeter(slipcover.Slipcover):
    def __init__(self, cache: Path, **options: Any) -> None:
        super().__init__(**options)
        cache.mkdir(parents=True, exist_ok=True)
        self._cache = cache

    def instrument(self, co: CodeType, parent: CodeType | None = None) -> CodeType:
        if parent:
            return super().instrument(co, parent)
        key = hashlib.sha256(_VERSIONS + marshal.dumps(co, _REPRODUCIBLE_FORMAT)).hexdigest()
        entry = self._cache / key
        try:
            stored, lines = marshal.loads(entry.read_bytes())
        except (FileNotFoundError, EOFError):
            code = super().instrument(co)
            new = entry.with_suffix(f".{uuid.uuid4().hex}")
            new.write_bytes(
                marshal.dumps((self._without_probes(code), self.code_lines[co.co_filename]))
            )
            new.replace(entry)
            return code
        with self.lock:
            code = self._with_probes(stored)
            self.code_lines[co.co_filename].update(lines)
            self.instrumented[co.co_filename].add(code)
        return code

    def deinstrument_seen(self) -> None:
        """Search only the modules with new hits for functions whose probes can be removed."""
        with self.lock:
            modules = self.modules
            self.modules = [one for one in modules if one.__file__ in self.newly_seen]
            try:
                super().deinstrument_seen()
            finally:
                self.modules = modules

    def register_module(self, m: object) -> None:
        with self.lock:
            super().register_module(m)

    def _without_probes(self, code: CodeType) -> CodeType:
        """SlipCover has appended a function, the probes and a marker to the constants."""
        index = self.code2index[code]
        own = code.co_consts[: -len(index) - 2]
        constants = (self._without_probes(one) if isinstance(one, CodeType) else one for one in own)
        return code.replace(co_consts=(*constants, tuple(index), code.co_consts[-1]))

    def _with_probes(self, stored: CodeType) -> CodeType:
        *own, index, marker = stored.co_consts
        constants = (self._with_probes(one) if isinstance(one, CodeType) else one for one in own)
        probes = (
            probe.new(self, stored.co_filename, line, self.d_miss_threshold) for _, line in index
        )
        code = stored.replace(co_consts=(*constants, probe.signal, *probes, marker))
        self.code2index[code] = index
        return code
