"""What tests use: coverage.py contexts give the functions, and an audit hook gives the files and the other processes."""

from __future__ import annotations

import ast
import os
import re
import sys
import traceback
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

from coverage import Coverage

from tools.changed_tests.changes import functions
from tools.changed_tests.graph import SERVER, Graph
from tools.changed_tests.records import PROCESS
from tools.changed_tests.selection import executed_files

_READS = {"open", "os.listdir", "os.scandir"}
_STARTS = {"subprocess.Popen", "os.system", "os.fork", "os.forkpty", "os.posix_spawn"}
# A running server, a request to a fork server, and a test that replaces the tracer.
_UNTRACED = {"socket.connect", "socket.sendmsg", "sys.settrace"}
_EVENTS = _READS | _STARTS | _UNTRACED
_PRODUCT_COMMAND = re.compile(
    r"objstore-node|objstore[./](testing|cli|server)|tests\.kit\.machines"
)
# Their reads and processes serve imports and reports, not the test.
_MACHINERY = (
    "importlib._bootstrap",
    "_frozen_importlib",
    "importlib.metadata",
    "_pytest.assertion",
    "_pytest._code",
    "_pytest.pathlib",
    "hypothesis",
    "coverage",
    "traceback",
    "platform",
    "ctypes.util",
    "tools.changed_tests",
)


class Tracer:
    """Measures the files under the current directory, by context."""

    def __init__(self) -> None:
        self._root = f"{Path.cwd()}/"
        self._context = "startup"
        self._unread = {self._context}
        self._used: defaultdict[str, set[str]] = defaultdict(set)
        self._events: set[tuple[str, str, tuple[tuple[str, int], ...]]] = set()
        # Imports and cached functions run once, but count for every test that can reach their module.
        self._once: defaultdict[str, set[str]] = defaultdict(set)
        omit = [f"{self._root}.*/*", f"{Path(__file__).parent}/*"]
        self.coverage = Coverage(
            data_file=None, config_file=False, include=f"{self._root}*", omit=omit
        )
        self.coverage.set_option("run:core", "ctrace")  # sys.monitoring has no contexts
        self.coverage.set_option("run:disable_warnings", ["no-data-collected", "trace-changed"])
        self.coverage.start()
        self.switch(self._context)
        sys.addaudithook(self._audit)

    def switch(self, context: str) -> None:
        self._context = context
        self._unread.add(context)
        self.coverage.switch_context(context)

    @contextmanager
    def context(self, name: str) -> Iterator[None]:
        outer = self._context
        self.switch(name)
        try:
            yield
        finally:
            self.switch(outer)

    def used_by(self, test: str, contexts: set[str], graph: Graph) -> set[str]:
        """Return what the contexts used, and the work that was done once for the modules that they reach."""
        used = set[str]().union(*(self._used[context] for context in contexts))
        return used.union(
            *(self._once.get(path, ()) for path in graph.scope(test, executed_files(used)))
        )

    def read_contexts(self, graph: Graph) -> None:
        data = self.coverage.get_data()
        lines: defaultdict[str, set[tuple[str, str, bool]]] = defaultdict(set)
        data.set_query_contexts([f"^{re.escape(context)}$" for context in self._unread])
        self._unread = {self._context}
        for file in data.measured_files():
            path = file.removeprefix(self._root)
            for line, contexts in data.contexts_by_lineno(file).items():
                for context in contexts:
                    lines[context].add((path, *_owners(file).get(line, ("", True))))
        for context, executed in lines.items():
            self._used[context] |= {path + (name or "::") for path, name, _ in executed}
            modules = {path for path, _, is_once in executed if is_once}
            reached = graph.reach(modules)
            for path, name, _ in executed:
                if name and path in reached:
                    self._once[path].add(path + name)
        while self._events:
            context, subject, stack = self._events.pop()
            self._used[context].add(subject)
            for file, line in stack:
                if _owners(file).get(line, ("", True))[1]:
                    self._once[file.removeprefix(self._root)].add(subject)
                    break

    def _audit(self, event: str, arguments: tuple[object, ...]) -> None:
        if event not in _EVENTS or not (subject := self._subject(event, arguments)):
            return
        stack: list[tuple[str, int]] = []
        for frame, line in traceback.walk_stack(sys._getframe().f_back):  # noqa: SLF001 - `inspect.stack` opens files
            file = frame.f_code.co_filename
            if not stack and str(frame.f_globals.get("__name__")).startswith(_MACHINERY):
                return
            if file.startswith(self._root) and not file.startswith(f"{self._root}."):
                stack.append((file, line))
        if stack:
            self._events.add((self._context, subject, tuple(stack)))

    def _subject(self, event: str, arguments: tuple[object, ...]) -> str | None:
        if event == "sys.settrace":  # The C tracer also reinstalls itself in each new thread.
            return SERVER if "settrace" in sys._getframe(2).f_code.co_names else None  # noqa: SLF001 - as above
        if event not in _READS:
            return (
                SERVER
                if event in _UNTRACED or _PRODUCT_COMMAND.search(str(arguments[:2]))
                else PROCESS
            )
        if not isinstance(arguments[0], str | bytes | os.PathLike):
            # `multiprocessing` starts a process without an event, but then opens a pipe to it.
            return SERVER if "multiprocessing" in sys._getframe(2).f_code.co_filename else None  # noqa: SLF001 - as above
        with suppress(OSError):  # The current directory was removed.
            path = f"{os.path.abspath(os.fsdecode(arguments[0]))}/"  # noqa: PTH100 - `resolve` would access the drive
            if path.startswith(self._root) and not path.startswith(f"{self._root}.venv"):
                return path[len(self._root) : -1] or "."
        return None


@cache
def _owners(file: str) -> dict[int, tuple[str, bool]]:
    """Map each line of a function body to the function's name, and whether its result is cached."""
    owners: dict[int, tuple[str, bool]] = {}
    with suppress(
        OSError, SyntaxError, ValueError
    ):  # It was edited during the run, which the record notes.
        for name, function in functions(ast.parse(Path(file).read_bytes()), ""):
            is_cached = any("cache" in ast.unparse(node) for node in function.decorator_list)
            lines = range(function.body[0].lineno, (function.end_lineno or 0) + 1)
            owners |= dict.fromkeys(lines, (name, is_cached))
    return owners
