"""The TLS certificate of a server's main process: its loading, its renewal, and the report of its expiry."""

from __future__ import annotations

import ssl
from collections.abc import Callable

from objstore.config.settings import Settings
from objstore.observability.metrics import Gauge, Metrics
from objstore.operating_system.clock import SystemClock
from objstore.server.http.certificate_watch import reload_certificate, see_files, watch_files
from objstore.server.http.tls import expiry_notice, expiry_s, load_tls

__all__ = ["ServerCertificate"]


class ServerCertificate:
    """The certificate that the settings name. Without one, the methods do nothing, and the expiry metric is 0."""

    def __init__(self, settings: Settings) -> None:
        """Load the certificate and its key. Raises `StartupError`."""
        self._settings = settings
        certificate_file = settings.listen.tls_cert
        key_file = settings.listen.tls_key
        self._files = [file for file in (certificate_file, key_file) if file is not None]
        # The state is read before the content, so that the watch notices a renewal during the start.
        self._file_states = see_files(self._files)
        self.context: ssl.SSLContext | None = None
        """None if the server does not use TLS. A reload changes the context in place."""
        if certificate_file is not None and key_file is not None:
            self.context = load_tls(certificate_file, key_file)

    def reload(self) -> None:
        """Read the files again. If the new certificate cannot be used, the current one stays."""
        reload_certificate(self.context, self._settings)

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Call `on_change` whenever one of the files changes, until cancelled. Without TLS, return at once."""
        await watch_files(self._files, self._file_states, on_change)

    def publish_expiry(self, metrics: Metrics) -> list[str]:
        """Set the expiry metric. Return a line for the banner if the certificate has expired, or will soon.

        Finding the date takes two TLS handshakes, so it is done here and not at each scrape.
        """
        expires_s = 0.0 if self.context is None else expiry_s(self.context)
        meaning = "Unix time at which the TLS certificate expires; 0 without TLS."
        metrics.add(Gauge("objstore_certificate_expires_seconds", meaning, lambda: expires_s))
        notice = expiry_notice(expires_s, SystemClock().now())
        return [f"CERTIFICATE   {notice}"] if notice else []
