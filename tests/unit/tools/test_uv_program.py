"""Where uv comes from on a machine that has next to nothing."""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

CONTENT = b"a wheel"


@pytest.fixture
def index(monkeypatch) -> Iterator[str]:
    """A package index that wants a password and has the pinned pip; yields its URL."""
    import uv_program

    monkeypatch.setattr(uv_program, "PIP_SHA256", hashlib.sha256(CONTENT).hexdigest())
    page = f'<a href="../../files/{uv_program.PIP_WHEEL}#sha256=0">pip</a>'.encode()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            bodies = {"/simple/pip/": page, f"/files/{uv_program.PIP_WHEEL}": CONTENT}
            is_known = self.headers["Authorization"] == "Basic bWU6YUBi"  # me:a@b
            self.send_response(200 if is_known else 401)
            self.end_headers()
            self.wfile.write(bodies[self.path])

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"http://me:a%40b@127.0.0.1:{server.server_port}/simple"
        server.shutdown()
        thread.join()


def test_without_pip_and_venv_pip_comes_from_the_index(index, monkeypatch, tmp_path) -> None:
    """Debian's own Python has neither; a company's machine may have an index all the same."""
    import uv_program

    monkeypatch.setattr(uv_program, "_works", lambda *_: False)
    program = uv_program.find_pip(tmp_path, {"index-url": index}, {})[-1]
    assert Path(program).parent.read_bytes() == CONTENT


def test_a_pip_of_another_digest_is_not_used(index, monkeypatch) -> None:
    """What runs during the set-up can do everything that its user can."""
    import uv_program

    monkeypatch.setattr(uv_program, "PIP_SHA256", "0" * 64)
    with pytest.raises(uv_program.SetupError, match="does not match its pinned hash"):
        uv_program.fetch_pip({"index-url": index})


@pytest.mark.parametrize(("user", "command"), [(0, ": apt install"), (1000, ": sudo apt install")])
def test_without_any_pip_the_command_that_helps_is_told(
    monkeypatch, tmp_path, user, command
) -> None:
    """The person copies it, so it has to be right for them."""
    import uv_program

    monkeypatch.setattr(uv_program, "_works", lambda *_: False)
    monkeypatch.setattr("os.geteuid", lambda: user)
    with pytest.raises(uv_program.SetupError, match=f"{command} python3-venv$"):
        uv_program.find_pip(tmp_path, {}, {})


def test_the_cache_moves_into_the_checkout_where_there_is_no_home(monkeypatch, tmp_path) -> None:
    """Service accounts and containers have homes that cannot be written, or none."""
    import uv_program

    monkeypatch.delenv("UV_CACHE_DIR", raising=False)
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    assert uv_program.cache_folder() == tmp_path / ".cache" / "uv"
    monkeypatch.setenv("HOME", "/dev/null")
    assert uv_program.cache_folder() == uv_program.TOOLS / "cache"


def test_a_uv_that_is_old_or_broken_is_not_taken(tmp_path) -> None:
    """People installed one long ago, and version managers leave stubs that only print an error."""
    import uv_program

    program = tmp_path / "uv"
    for text, version in (
        ("echo uv 0.4.30 x", (0, 4)),
        ("echo uv 0.13.8", (0, 13)),
        ("exit 1", ()),
    ):
        program.write_text(f"#!/bin/sh\n{text}\n", encoding="ascii")
        program.chmod(0o755)
        assert uv_program.version_of(str(program)) == version
    assert uv_program.version_of(str(tmp_path / "none")) == ()
