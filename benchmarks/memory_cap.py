"""A memory limit, page cache included, for processes that a benchmark starts. It is a child of the benchmark's own cgroup."""

from __future__ import annotations

import itertools
import os
import subprocess
from contextlib import suppress
from pathlib import Path

from tests.kit.waiting import wait_until

_ROOT = Path("/sys/fs/cgroup")
_NUMBERS = itertools.count()


def _own_cgroup() -> tuple[Path, str]:
    """Return this process's memory cgroup, and the name of a cgroup's limit file."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
    if "memory" in paths:
        return _ROOT / "memory" / paths["memory"], "memory.limit_in_bytes"
    return _ROOT / paths.get("", ""), "memory.max"


class MemoryCap:
    """Raises `OSError` if the machine refuses. With cgroup v2, the parent must already delegate the memory controller."""

    def __init__(self, limit_bytes: int, data: Path) -> None:
        kind = subprocess.check_output(["stat", "-f", "-c", "%T", data], text=True)
        if kind.strip() == "tmpfs":
            raise OSError(f"{data} is in memory, so its pages cannot be evicted")
        parent, limit_name = _own_cgroup()
        self._path = parent / f"objstore-bench-{os.getpid()}-{next(_NUMBERS)}"
        self._path.mkdir()
        try:
            with (self._path / limit_name).open("r+") as limit:
                limit.write(str(limit_bytes))
            subprocess.run([*self.prefix, "true"], check=True, capture_output=True)
        except (OSError, subprocess.CalledProcessError) as error:
            self._path.rmdir()
            raise OSError(str(error)) from error

    @property
    def prefix(self) -> list[str]:
        """The words that run a command under the limit."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self._path / "cgroup.procs")]

    def anonymous_bytes(self) -> int:
        """Return the memory in use that is not page cache."""
        counters = self._counters("memory.stat")
        return counters["anon" if "anon" in counters else "total_rss"]

    def kills(self) -> int:
        """Return how many processes the kernel has killed at the limit."""
        is_v2 = (self._path / "memory.events").exists()
        return self._counters("memory.events" if is_v2 else "memory.oom_control")["oom_kill"]

    def _counters(self, name: str) -> dict[str, int]:
        lines = (self._path / name).read_text().splitlines()
        return {key: int(value) for key, value in map(str.split, lines)}

    def close(self) -> None:
        """Remove the cgroup. Its processes must have been ended."""

        def is_removed() -> bool:
            with suppress(OSError):  # A killed process has not exited yet.
                self._path.rmdir()
            return not self._path.exists()

        wait_until(is_removed, f"the removal of {self._path}", 60)


def evict(path: Path) -> None:
    """Drop a file from the page cache. Cached pages stay charged to their first user, so they would bypass a limit."""
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
