"""Reloading the TLS certificate of a running process, with the outcome in the log."""

from __future__ import annotations

import ssl

import structlog

from objstore.clock import SystemClock
from objstore.config.settings import Settings
from objstore.model.startup import StartupError
from objstore.server.http.tls import expiry_notice, expiry_s, reload_tls

__all__ = ["reload_certificate"]

_log = structlog.get_logger("objstore.serve")


def reload_certificate(tls: ssl.SSLContext | None, settings: Settings) -> None:
    """Read the certificate again. If the new one cannot be used, the current one stays."""
    cert, key = settings.listen.tls_cert, settings.listen.tls_key
    if tls is None or cert is None or key is None:
        return
    try:
        reload_tls(tls, cert, key)
    except StartupError as error:
        _log.error("certificate_kept", cause=str(error))
    else:
        notice = expiry_notice(expiry_s(tls), SystemClock().now())
        _log.info("certificate_reloaded", file=str(cert), **({"notice": notice} if notice else {}))
