"""The placeholder for a hook: a function that the assembly of a node attaches to an object after its construction.

Two objects that need each other cannot both receive the other in their constructor. One of them then gets a hook. A default that
does nothing would hide a missing assignment, so the placeholder raises an error when it is called.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

__all__ = ["UnsetHookError", "unset_hook"]


class UnsetHookError(RuntimeError):
    """A hook was called before it was attached. This is always a programming error."""


def unset_hook(name: str) -> Callable[..., NoReturn]:
    """Return a function that raises `UnsetHookError`. `name` has the form `Class.attribute`."""

    def raise_error(*_arguments: object, **_keywords: object) -> NoReturn:
        raise UnsetHookError(f"the hook {name} was called before it was attached")

    return raise_error
