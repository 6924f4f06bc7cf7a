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


def ignore_advances_in_signatures(clock: ControlledClock) -> None:
    """Subtract the clock's advance from the `now` of every signature check in this process."""
    for owner, name in _CHECKS:
        method = getattr(owner, name)
        setattr(owner, name, _without_advance(getattr(method, "__wrapped__", method), clock))


def _without_advance(method: Callable[..., Any], clock: ControlledClock) -> Callable[..., Any]:
    @wraps(method)
    def check(*arguments: Any, now: Instant, **options: Any) -> Any:
        return method(*arguments, now=Instant(now - clock.advanced_ms), **options)

    return check
