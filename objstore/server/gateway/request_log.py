"""Request metrics and logging: counts every request, logs faults and denials, and logs all requests at debug level."""

from __future__ import annotations

import structlog

from objstore.iam.denials import DenialLog, Refused
from objstore.model.errors import ClientDisconnected, ObjstoreError
from objstore.observability.metrics import Metrics
from objstore.s3.access import Refusal

__all__ = ["RequestLog"]

_log = structlog.get_logger("objstore.request")
_FAULT_STATUS = 500
_NOT_IMPLEMENTED = 501


class RequestLog:
    """Counts every request; writes a line at debug level, and for faults of ours always."""

    def __init__(
        self, metrics: Metrics, refused: DenialLog | None = None, *, is_verbose: bool
    ) -> None:
        self._metrics = metrics
        self._refused = refused
        self._is_verbose = is_verbose

    def request_done(
        self,
        operation: str,
        status: int,
        *,
        seconds: float,
        bytes_in: int,
        bytes_out: int,
        request_id: str,
    ) -> None:
        """Take note of an answered request."""
        self._metrics.request_done(
            operation, status, seconds=seconds, bytes_in=bytes_in, bytes_out=bytes_out
        )
        if self._is_verbose:
            _log.debug(
                "request",
                request_id=request_id,
                operation=operation,
                status=status,
                ms=round(seconds * 1000, 3),
                bytes_in=bytes_in,
                bytes_out=bytes_out,
            )

    def request_refused(
        self, operation: str, request_id: str, status: int, error: ObjstoreError
    ) -> None:
        """Take note of why a request was refused; clients are not told what ails the server."""
        if isinstance(error, ClientDisconnected):
            return
        if isinstance(error.__cause__, Refusal) and self._refused is not None:
            self._tell_refusal(self._refused.note(error.__cause__, request_id))
        if status >= _FAULT_STATUS and status != _NOT_IMPLEMENTED:
            _log.warning(
                "request_failed",
                request_id=request_id,
                operation=operation,
                status=status,
                reason=str(error),
            )
        elif self._is_verbose:  # without its values: they are users' data
            _log.debug("request_refused", request_id=request_id, reason=type(error).__name__)

    @staticmethod
    def _tell_refusal(refused: Refused | None) -> None:
        """Say which statement refused somebody; not the key, which is users' data."""
        if refused is not None:
            _log.info(
                "access_refused",
                request_id=refused.request_id,
                user=refused.user,
                action=refused.action,
                bucket=refused.bucket,
                reason=refused.reason,
                times=refused.times,
            )

    def request_failed(self, operation: str, request_id: str, error: BaseException) -> None:
        """Take note of a fault, with its traceback; a client that went away is no fault."""
        cause = error.__cause__ or error
        if isinstance(cause, ClientDisconnected):
            return
        _log.error("request_fault", request_id=request_id, operation=operation, exc_info=error)
