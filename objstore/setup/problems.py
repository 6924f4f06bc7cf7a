"""The problems of a setup file. All of them are reported together, each with its place."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from objstore.config.text import printable
from objstore.model.errors import Corrupt, ObjstoreError, Unavailable
from objstore.model.startup import StartupError
from objstore.s3.errors import error_code

_SHOWN_MAX: Final = 30


class SetupError(StartupError):
    """A setup file is invalid, or does not fit the store. Nothing was changed."""

    def __init__(self, *causes: str) -> None:
        super().__init__(*map(printable, causes), next_step="correct the setup file, and try again")


class SetupConflict(SetupError):
    """A setup file is valid, but does not fit this store."""


class Conflict(ValueError):
    """A problem that depends on the store. In another store, the same declaration can be right."""


class Problems:
    """Collects the errors of independent checks."""

    def __init__(self) -> None:
        self.invalid: list[str] = []
        self.conflicts: list[str] = []

    @contextmanager
    def at(self, place: str, *, depends_on_store: bool = False) -> Iterator[None]:
        """Record an error of the block, and continue after it. A fault of the store is not the file's, and is raised."""
        found = self.conflicts if depends_on_store else self.invalid
        try:
            yield
        except (Unavailable, Corrupt):
            raise
        except ObjstoreError as error:
            found.append(f"{place}: {cause_of(error)}")
        except RecursionError:
            self.invalid.append(f"{place}: it is nested too deeply")
        except Conflict as error:
            self.conflicts.append(f"{place}: {error}")
        except ValueError as error:
            found.append(f"{place}: {error}")

    def require_none(self) -> None:
        found = self.invalid + self.conflicts
        if more := found[_SHOWN_MAX:]:
            found[_SHOWN_MAX:] = [f"and {len(more):,} more"]
        if found:
            raise (SetupError if self.invalid else SetupConflict)(*found)


def cause_of(error: ObjstoreError) -> str:
    details = ", ".join(str(value) for value in error.detail.values() if value)
    return (error.message or error_code(error).message) + (details and f" ({details})")
