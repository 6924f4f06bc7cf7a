"""A pytest plugin that makes the replacements of "Migrating from moto" in docs/testing.md, without editing the suite."""

import requests
from moto.moto_server import threaded_moto_server

from objstore.testing import S3Server

_running: list[S3Server] = []
_post = requests.post


class KitServer:
    def __init__(self, ip_address: str, port: int) -> None:
        self._server = S3Server(port=port, access_key="foo", secret_key="foo", lenient=True)

    def start(self) -> None:
        _running.append(self._server.start())

    def stop(self) -> None:
        _running.remove(self._server)
        self._server.close()


def post_or_reset(url: str, *arguments, **options):
    if not url.endswith("/moto-api/reset"):
        return _post(url, *arguments, **options)
    for server in _running:
        server.reset()
    return None


threaded_moto_server.ThreadedMotoServer = KitServer
requests.post = post_or_reset
