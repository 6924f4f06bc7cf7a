"""The mapping from handler names to service methods."""

from __future__ import annotations

import inspect

import pytest

from objstore.config.settings import Settings
from objstore.model.errors import InvariantError
from objstore.observability.metrics import Metrics
from objstore.s3.routing.operations import OPERATIONS
from objstore.server.gateway.services import Services


def services():
    parts = (
        "registry",
        "catalog",
        "data",
        "ids",
        "hash_pool",
        "directory",
        "control",
        "keys",
        "targets",
    )
    return Services(
        Settings(),
        metrics=Metrics(),
        clock=None,
        quotas=None,
        trusted_time=None,
        lost_data=None,
        is_offline=False,
        **dict.fromkeys(parts),
    )


def test_every_handler_of_the_table_is_a_method_of_a_service():
    """A missing method would otherwise fail at its first request instead of at startup."""
    handlers = services().handlers()
    assert set(handlers) == {row.handler for row in OPERATIONS if row.handler}
    for name, handler in handlers.items():
        returned = str(inspect.signature(handler).return_annotation)
        assert inspect.iscoroutinefunction(handler) or returned.startswith("Awaitable["), name


def test_handler_defined_by_two_services_is_rejected():
    doubled = services()
    doubled._all = (*doubled._all, doubled.buckets)
    with pytest.raises(InvariantError, match="2 services"):
        doubled.handlers()
