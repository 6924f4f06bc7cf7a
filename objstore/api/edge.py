"""Dependencies of the request pipeline: bucket registry, identities, authenticator, clock, observer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol

from msgspec import Struct

from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.s3.routing.hosts import HostNames
from objstore.s3.signature import Authenticator
from objstore.service.access.identities import Identities
from objstore.service.registry import BucketRegistry

__all__ = ["Edge", "Observer"]

_NO_NAMES: Final = HostNames()


class Observer(Protocol):
    """The interface for request metrics and request logging."""

    def request_done(
        self,
        operation: str,
        status: int,
        *,
        seconds: float,
        bytes_in: int,
        bytes_out: int,
        request_id: str,
    ) -> None: ...

    def request_refused(
        self, operation: str, request_id: str, status: int, error: ObjstoreError, scope: Any = None
    ) -> None:
        """Record why a request was rejected. With its ASGI scope, `access rejected` can list it."""
        ...

    def request_failed(self, operation: str, request_id: str, error: BaseException) -> None:
        """Record an internal error, with its traceback."""
        ...


class Edge(Struct, frozen=True):
    """The parts that every request needs."""

    registry: BucketRegistry
    identities: Identities
    authenticator: Authenticator
    clock: Clock
    observer: Observer
    read_strips_slashes: Callable[[], Awaitable[bool]]
    """Returns the setting `strip_leading_slashes`, or else the store's default."""
    region: str = "us-east-1"
    """The region that clients sign requests for."""
    names: HostNames = _NO_NAMES
    """Host names below which buckets are addressed as hosts."""
    console_url: str = ""
    """Where browsers find the web console; `{host}` in it is what they call this server."""
    default_cors: bytes = b""
    """The CORS configuration of buckets that have none."""
    ignores_canned_acls: bool = False
    lists_accessible_buckets: bool = False
    has_minio_dialect: bool = False
    allows_sse_c_over_http: bool = False
