"""The results of an import: counters, failures and warnings, and the report file."""

from __future__ import annotations

import fnmatch
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from objstore.importer.records import Difference
from objstore.model.reports.import_progress import (
    FAILURES_MAX,
    TEXT_MAX,
    ImportFailure,
    ImportProgress,
    ImportState,
)

__all__ = ["Report", "describe", "display_text"]

_CHANGES_MAX: Final = 100


class Report:
    """Collects what happens to the included keys. Memory is bounded: only the file has all failures.

    `patterns` are shell patterns for `BUCKET/KEY`. `show` prints one line.
    """

    def __init__(
        self, path: Path | None, patterns: Sequence[str], show: Callable[[str], None]
    ) -> None:
        self.progress = ImportProgress()
        self.state: ImportState = "copying"
        self.warnings = 0
        self.updated = 0
        """Versions whose tags or lock were changed."""
        self.verified = 0
        self.is_from_minio = False
        self.size_only = 0
        """Copied versions for which the source had no digest."""
        self.outage = ""
        """The last failure that an unavailable or full server caused."""
        self.differences = Counter[Difference]()
        self.changes: list[str] = []
        """The first warnings about what will behave differently at the destination."""
        self.failed_settings = 0
        """The failures of single identities and bucket configurations, which cost no object."""
        self.incomplete: set[str] = set()
        """The buckets in which a key has failed."""
        self.shows_all = False
        """Whether to print every failure, and not only the first ones."""
        self.show = show
        self._warned: set[tuple[str, str]] = set()
        self._path = path
        self._file: BinaryIO | None = None
        self._shown: set[str] = set()
        self._shown_before: set[str] = set()
        self.patterns = patterns
        self._included = re.compile("|".join(map(fnmatch.translate, patterns)))

    def includes(self, bucket: str, key: bytes) -> bool:
        return not self.patterns or bool(self._included.match(f"{bucket}/{display_text(key)}"))

    def includes_bucket(self, bucket: str) -> bool:
        heads = [pattern.partition("/")[0] for pattern in self.patterns]
        return not heads or any(
            fnmatch.fnmatchcase(bucket, head) or head.startswith("*") for head in heads
        )

    @contextmanager
    def new_pass(self) -> Iterator[None]:
        """Count failures from zero. The report file is replaced when the pass ends, for whatever reason."""
        self.progress.failed, self.progress.failures, self.warnings = 0, [], 0
        self._shown_before, self._shown = self._shown, set()
        self.differences.clear()
        self._warned.clear()
        self.incomplete.clear()
        self.changes, self.failed_settings = [], 0
        if self._path is None:
            yield
            return
        unfinished = self._path.with_name(f"{self._path.name}.partial")
        with unfinished.open("wb") as file:
            self._file = file
            try:
                yield
            finally:
                self._write({"type": "summary", **self.summary()})
                file.flush()
                self._file = None
                unfinished.replace(self._path)

    def summary(self) -> dict[str, object]:
        """Return the counters of the last pass."""
        counters = msgspec.structs.asdict(self.progress)
        del counters["failures"]
        counters.update(updated=self.updated, verified=self.verified, size_only=self.size_only)
        return counters | {"differences": dict(self.differences), "warnings": self.warnings}

    def fail(
        self,
        bucket: str,
        key: bytes,
        reason: str,
        version_id: str = "",
        differences: Sequence[Difference] = (),
    ) -> None:
        texts = (
            text[:TEXT_MAX] for text in (bucket, display_text(key), version_id, _valid(reason))
        )
        failure = ImportFailure(*texts)
        self.progress.failed += 1
        if key:
            self.incomplete.add(bucket)
        if self.progress.failed <= FAILURES_MAX:
            self.progress.failures.append(failure)
        self.differences.update(differences)
        more = {"differences": differences} if differences else {}
        self._note("failure", failure, self.progress.failed, **more)

    def fail_setting(self, bucket: str, reason: str) -> None:
        self.failed_settings += 1
        self.fail(bucket, b"", reason)

    def warn(
        self, bucket: str, key: bytes, reason: str, version_id: str = "", *, lasts: bool = True
    ) -> None:
        """A warning without a key describes a change in behavior, unless `lasts` is false."""
        self.warnings += 1
        item = ImportFailure(bucket, display_text(key), version_id, _valid(reason))
        if lasts and not key and len(self.changes) <= _CHANGES_MAX:
            is_full = len(self.changes) == _CHANGES_MAX
            self.changes.append(
                "the import's report has more warnings" if is_full else describe(item)[:TEXT_MAX]
            )
        self._note("warning", item, self.warnings)

    def warn_of_tags(self, bucket: str) -> None:
        self.warn_once(bucket, "the source denies access to tags, so they are unverified")

    def warn_once(self, bucket: str, reason: str, *, lasts: bool = True) -> None:
        if (bucket, reason) not in self._warned:
            self._warned.add((bucket, reason))
            self.warn(bucket, b"", reason, lasts=lasts)

    def add_unverified(self, bucket: str, key: bytes, version_id: str) -> None:
        self.size_only += 1
        item = ImportFailure(
            bucket, display_text(key), version_id, "the source has no digest that matches"
        )
        self._write({"type": "unverified", **msgspec.structs.asdict(item)})

    def _note(self, kind: str, item: ImportFailure, number: int, **more: object) -> None:
        self._write({"type": kind, **msgspec.structs.asdict(item), **more})
        if number > FAILURES_MAX and item.bucket and not (self.shows_all and kind == "failure"):
            return
        line = f"{kind}: {describe(item)}"
        if number <= FAILURES_MAX:
            self._shown.add(line)
        if line not in self._shown_before:
            self.show(line)

    def _write(self, record: dict[str, object]) -> None:
        if self._file is not None:
            self._file.write(msgspec.json.encode(record) + b"\n")


def describe(item: ImportFailure) -> str:
    name = "/".join(filter(None, (item.bucket, item.key)))
    version = f" (version {item.version_id})" if item.version_id not in ("", "null") else ""
    return f"{name}{version}: {item.reason}" if name else item.reason


def display_text(data: bytes) -> str:
    return data.decode(errors="backslashreplace")


def _valid(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()
