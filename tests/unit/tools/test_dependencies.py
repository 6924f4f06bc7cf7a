"""The dependency list, and `make audit` with the real uv against a local stand-in for the OSV service."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.needs import ROOT

ADVISORY = {"id": "TEST-1", "modified": "2026-01-01T00:00:00Z", "summary": "A fault"}


class Osv(BaseHTTPRequestHandler):
    """Has an advisory for each name in `server.vulnerable`, and responds with a web page to a query for `server.broken`."""

    def do_POST(self):
        queries = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["queries"]
        names = [query["package"]["name"] for query in queries]
        self.server.queried |= {query["package"]["name"]: query["version"] for query in queries}
        results = [{"vulns": [ADVISORY]} if n in self.server.vulnerable else {} for n in names]
        self.respond("<html>" if self.server.broken in names else json.dumps({"results": results}))

    def do_GET(self):
        self.respond(json.dumps(ADVISORY))

    def respond(self, text):
        self.send_response(200 if self.path.startswith("/osv/v1/") else 404)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def dependencies(monkeypatch):
    import dependencies

    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.setenv(name, "127.0.0.1")
    monkeypatch.setattr(dependencies, "WAIVERS", {})
    return dependencies


@pytest.mark.parametrize(
    ("vulnerable", "broken", "code", "message"),
    [
        ({"jinja2"}, "", 0, "audit: no known vulnerabilities"),
        ({"jinja2", "aiohttp"}, "", 1, "TEST-1"),
        ({"jinja2", "preact"}, "", 1, "TEST-1"),
        ({"jinja2", "aiohttp", "preact"}, "", 0, "WAIVED TEST-1: unused code"),
        (set(), "", 2, "has no advisory"),
        ({"jinja2"}, "jinja2", 2, "not an OSV service"),
        ({"jinja2"}, "aiohttp", 2, "`uv audit` failed"),
    ],
)
def test_audit_is_clean_only_if_a_real_database_says_so(
    dependencies, capsys, vulnerable, broken, code, message
):
    dependencies.WAIVERS["TEST-1" if "WAIVED" in message else "TEST-2"] = "unused code"
    with HTTPServer(("127.0.0.1", 0), Osv) as server:
        server.vulnerable, server.broken, server.queried = vulnerable, broken, {}
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            assert (
                dependencies.main([f"--service-url=http://127.0.0.1:{server.server_port}/osv"])
                == code
            )
        finally:
            server.shutdown()
    output = "".join(capsys.readouterr())
    assert message in output
    assert ("no known" in output) == (code == 0)
    if code != 2:
        assert server.queried.items() > dependencies.pins(ROOT).items()


def test_audit_fails_if_the_database_cannot_be_reached(dependencies, closed_address, capsys):
    assert dependencies.main([f"--service-url=http://{closed_address}"]) == 2
    output = capsys.readouterr()
    assert not output.out
    assert "NOT CHECKED" in output.err


def test_dependency_list_has_the_locked_versions_and_the_vendored_library(dependencies):
    document = json.loads(dependencies.bill_of_materials(ROOT, "1.2.3"))
    assert (document["bomFormat"], document["metadata"]["component"]["version"]) == (
        "CycloneDX",
        "1.2.3",
    )
    listed = {f"{one['name']}=={one['version']}" for one in document["components"]}
    locked = {
        word for word in (ROOT / "requirements/otel.lock").read_text().split() if "==" in word
    }
    assert locked < listed
    assert [pin.partition("==")[0] for pin in listed - locked] == ["preact"]
