"""The probe for containers: asks the right place and tells yes from no."""

from __future__ import annotations

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from objstore.health.readiness_probe import ask_readiness, own_url, tls_next_step
from objstore.server.http.rejections import refuse_http


def test_plain_http_to_a_tls_port_gets_a_next_step() -> None:
    """The CLI recognizes the server's rejection by its message."""
    sent = []

    async def send(message) -> None:
        sent.append(message)

    asyncio.run(refuse_http(None, None, send))
    body = sent[-1]["body"].decode()
    assert tls_next_step("http://127.0.0.1:9000", body) == "pass --url https://127.0.0.1:9000"
    assert tls_next_step("http://127.0.0.1:9000", "starting") is None


@pytest.mark.parametrize(("status", "is_ready"), [(200, True), (503, False), (404, False)])
def test_only_200_is_ready(status, is_ready) -> None:
    """503 while starting and draining must take the node out of service."""
    paths = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            self.send_response(status)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        outcome, _ = ask_readiness(f"http://127.0.0.1:{server.server_port}", timeout_s=10)
        thread.join()
    assert outcome is is_ready
    assert paths == ["/_/health/ready"]


@pytest.mark.parametrize(
    ("environ", "url"),
    [
        ({}, "http://127.0.0.1:9000"),
        ({"OBJSTORE_ADDRESS": "0.0.0.0:80"}, "http://127.0.0.1:80"),
        ({"OBJSTORE_ADDRESS": "[::1]:1", "OBJSTORE_TLS_CERT": "x"}, "https://[::1]:1"),
    ],
)
def test_url_follows_the_configuration_of_the_container(environ, url) -> None:
    """Probe and server share their environment, so the probe needs no settings of its own."""
    assert own_url(environ) == url


def test_url_follows_the_settings_file_of_the_server(tmp_path) -> None:
    """Asking the default address instead would call a server unready that works, or ask a stranger."""
    file = tmp_path / "objstore.toml"
    file.write_text('address = ":7"\ntls_cert = "x"\nstore_id = "a"', encoding="utf-8")
    assert own_url({"OBJSTORE_CONFIG": str(file)}) == "https://127.0.0.1:7"
    assert own_url({}, file) == "https://127.0.0.1:7"
