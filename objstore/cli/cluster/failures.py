"""Failures of `cluster` commands. A command reports that nothing changed only if that is certain."""

from __future__ import annotations

from typing import Final

from objstore.cli.errors import print_startup_error
from objstore.model.startup import StartupError

__all__ = ["EXIT_UNKNOWN_OUTCOME", "NodeUnavailable", "UnknownOutcome", "print_failure"]

EXIT_UNKNOWN_OUTCOME: Final = 3


class NodeUnavailable(StartupError):
    """The node did not run the request: it is unreachable, still starting, or too old."""


class UnknownOutcome(StartupError):
    """The node received the request, and then failed or did not respond in time."""


def print_failure(error: StartupError, unchanged: str = "Nothing was changed:") -> int:
    """Print why a command that changes the cluster failed. Return its exit code."""
    if not isinstance(error, UnknownOutcome):
        return print_startup_error(error, unchanged)
    step = "check `objstore-node cluster status`, then repeat the command; repeating it is safe"
    heading = "The command did not finish. The change may have been applied:"
    print_startup_error(StartupError(*error.causes, next_step=step), heading)
    return EXIT_UNKNOWN_OUTCOME
