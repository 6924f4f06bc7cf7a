"""Signature checks of a test server whose time was advanced.

Clients still sign with the real time, so the checks must use it too. The product has no such mode, so the methods that validate
signed dates are wrapped in the test server's process.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

from objstore.api.form import FormUpload
from objstore.model.instant import Instant
from objstore.s3.signature import Authenticator
from objstore.testing.process.controlled_clock import ControlledClock

__all__ = ["ignore_advances_in_signatures"]

_CHECKS = (
    (Authenticator, "authenticate"),
    (Authenticator, "authenticate_read"),
    (FormUpload, "open"),
)
"""The class and the name of each method that compares a signature's date with its argument `now`."""


def ignore_advances_in_signatures(clock: ControlledClock) -> None:
    """Subtract the clock's advance from the `now` of every signature check in this process."""
    for checking_class, method_name in _CHECKS:
        method = getattr(checking_class, method_name)
        # This runs before every advance. Wrap the original method, so that the advance is subtracted only once.
        original = getattr(method, "__wrapped__", method)
        setattr(checking_class, method_name, _without_advance(original, clock))


def _without_advance(method: Callable[..., Any], clock: ControlledClock) -> Callable[..., Any]:
    """Return a wrapper that subtracts the clock's advance from the argument `now` before it calls the method."""

    @wraps(method)
    def check(*arguments: Any, now: Instant, **options: Any) -> Any:
        return method(*arguments, now=Instant(now - clock.advanced_ms), **options)

    return check
