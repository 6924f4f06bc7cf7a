"""The responses of a server whose event loop is blocked."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from objstore.server.http import blocked
from objstore.server.http.tls import load_tls
from tests.kit.clients.certificates import make_certificates


def exchange(port, tls, connection, method, path, body=None):
    def request():
        with closing(connection):
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read()

    with ThreadPoolExecutor() as pool:
        result = pool.submit(request)
        blocked.reject_waiting([port], tls)
        return result.result()


@pytest.mark.parametrize("has_tls", [False, True])
def test_each_request_gets_503_in_its_own_format(tmp_path, monkeypatch, has_tls):
    monkeypatch.setattr(blocked, "_WAIT_S", 60.0)
    files = make_certificates(tmp_path)
    tls = load_tls(files.cert, files.key) if has_tls else None
    with socket.create_server(("127.0.0.1", 0)) as port:
        connection = http.client.HTTPConnection(*port.getsockname())
        if has_tls:
            context = ssl.create_default_context(cafile=files.authority)
            connection = http.client.HTTPSConnection(*port.getsockname(), context=context)

        status, body = exchange(port, tls, connection, "GET", "/_/health/ready")
        assert (status, json.loads(body)["status"]) == (503, "not ready")
        status, body = exchange(port, tls, connection, "PUT", "/box/key", bytes(8 << 20))
        assert (status, b"<Code>ServiceUnavailable</Code>" in body) == (503, True)
        assert exchange(port, tls, connection, "HEAD", "/box/key") == (503, b"")


def test_a_silent_client_and_a_closed_port_do_not_hold_the_thread(monkeypatch):
    monkeypatch.setattr(blocked, "_WAIT_S", 0.01)
    with (
        socket.create_server(("127.0.0.1", 0)) as port,
        socket.create_connection(port.getsockname()) as silent,
    ):
        blocked.reject_waiting([port], None)
        assert silent.recv(1) == b""
    blocked.reject_waiting([port], None)
