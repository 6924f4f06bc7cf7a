"""The problems of a setup file. All of them are reported together, each with its place in the file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from objstore.config.text import printable
from objstore.model.errors import Corrupt, ObjstoreError, Unavailable
from objstore.model.startup import StartupError
from objstore.s3.errors import error_code

_PROBLEMS_SHOWN_MAX: Final = 30
"""An error lists this many problems and only counts the others, so that its message stays readable for a large file."""


class SetupError(StartupError):
    """A setup file is invalid, or does not fit the store. Nothing was changed."""

    def __init__(self, *causes: str) -> None:
        printable_causes = [printable(cause) for cause in causes]
        super().__init__(*printable_causes, next_step="correct the setup file, and try again")


class SetupConflict(SetupError):
    """A setup file is valid, but does not fit this store."""


class Conflict(ValueError):
    """One problem that depends on the store. In another store, the same declaration can be right."""


class Problems:
    """Collects the errors of independent checks, so that the operator can correct them all at once."""

    def __init__(self) -> None:
        self.invalid: list[str] = []
        """The problems that the file would have in every store."""
        self.conflicts: list[str] = []
        """The problems that it has only because of this store's content."""

    @contextmanager
    def at(self, place: str, *, depends_on_store: bool = False) -> Iterator[None]:
        """Record an error that the block raises as a problem at `place`, and continue after the block.

        A `Conflict` counts as a conflict. Other errors make the file invalid, unless `depends_on_store` makes them conflicts too.
        """
        default_list = self.conflicts if depends_on_store else self.invalid
        try:
            yield
        except (Unavailable, Corrupt):
            raise  # A fault of the store is not a problem of the file.
        except ObjstoreError as error:
            default_list.append(f"{place}: {cause_of(error)}")
        except RecursionError:
            self.invalid.append(f"{place}: it is nested too deeply")
        except Conflict as error:
            self.conflicts.append(f"{place}: {error}")
        except ValueError as error:
            default_list.append(f"{place}: {error}")

    def raise_if_any(self) -> None:
        """Raise `SetupError` with the recorded problems, or its subclass `SetupConflict` if all of them are conflicts."""
        problems = self.invalid + self.conflicts
        shown = problems[:_PROBLEMS_SHOWN_MAX]
        hidden_count = len(problems) - len(shown)
        if hidden_count:
            shown.append(f"and {hidden_count:,} more")
        if self.invalid:
            raise SetupError(*shown)
        if self.conflicts:
            raise SetupConflict(*shown)


def cause_of(error: ObjstoreError) -> str:
    """Return the message of an error, or else S3's standard message for it. Any details follow in parentheses."""
    message = error.message or error_code(error).message
    details = ", ".join(str(value) for value in error.detail.values() if value)
    if details:
        return f"{message} ({details})"
    return message
