"""The console's static files: caching, compression, the content security policy and path handling."""

from __future__ import annotations

import base64
import gzip
import hashlib
import re
from dataclasses import replace

import anyio
import pytest

from objstore.server.node import open_node
from tests.http.conftest import Clock, Web, settings_for
from tests.kit.clients.browser import Browser

HTML = """<!doctype html><link rel="stylesheet" href="{assets}/look.css">
<script type="importmap">{"imports": {"preact": "./{assets}/vendor/preact.js"}}</script>
<script type="module" src="{assets}/main.js"></script>"""


@pytest.fixture(autouse=True)
def folder(page, tmp_path, monkeypatch):
    """A page with two modules."""
    folder = tmp_path / "web"
    (folder / "vendor").mkdir(parents=True)
    (folder / "index.html").write_text(HTML)
    (folder / "main.js").write_text("// the beginning\n" * 50)
    (folder / "vendor" / "preact.js").write_text("export const h = 1;\n")
    monkeypatch.setattr("objstore.console.assets.WEB", folder)
    return folder


def run_dev(directory, story):
    """Run a story against a node in development mode."""

    async def main():
        clock = Clock()
        async with open_node(replace(settings_for(directory), dev=True), clock=clock) as node:
            await story(Web(node, clock, "root-key", "root-secret-0123456789"))

    anyio.run(main)


async def prefix_of(browser):
    """Load the page and return `/assets/HASH`."""
    return "/" + re.search(r"assets/[0-9a-f]{16}", (await browser.ask("GET", "/")).body.decode())[0]


def test_modules_are_immutable_and_the_page_is_revalidated(run, folder):
    """A cached page would show the old console after an upgrade."""

    async def story(web):
        browser = Browser(web)
        page = await browser.ask("GET", "/")
        assert page.headers["cache-control"] == "no-cache"
        again = await browser.ask("GET", "/", (("if-none-match", page.headers["etag"]),))
        assert (again.status, again.body) == (304, b"")
        assert again.headers["content-security-policy"] == page.headers["content-security-policy"]
        path = f"{await prefix_of(browser)}/main.js"
        module = await browser.ask("GET", path, (("accept-encoding", "gzip, br"),))
        assert "immutable" in module.headers["cache-control"]
        assert module.headers["content-type"] == "text/javascript; charset=utf-8"
        assert module.headers["content-encoding"] == "gzip"
        assert module.headers["vary"] == "Accept-Encoding"
        assert gzip.decompress(module.body) == (folder / "main.js").read_bytes()
        for header in ("gzip;q=0", "br, GZIP ; q=0.000", "gzip;q=0, *", "*;q=0", "not-gzip", ""):
            plain = await browser.ask("GET", path, (("accept-encoding", header),))
            assert plain.body == (folder / "main.js").read_bytes(), header
        for header in ("gzip;q=0.1", "br;q=0, *"):
            packed = await browser.ask("GET", path, (("accept-encoding", header),))
            assert packed.headers["content-encoding"] == "gzip"

    run(story)


def test_an_upgrade_does_not_change_what_a_running_server_serves(run, folder):
    """New content at an old immutable URL would stay in browser caches for a year."""

    async def story(web):
        browser = Browser(web)
        prefix, original = await prefix_of(browser), (folder / "main.js").read_bytes()
        (folder / "main.js").write_text("// upgraded\n")
        assert await prefix_of(browser) == prefix
        assert (await browser.ask("GET", f"{prefix}/main.js")).body == original

    run(story)


def test_in_development_mode_a_changed_module_changes_all_urls(folder, tmp_path):
    """A page must never mix modules of two versions."""

    async def story(web):
        browser = Browser(web)
        before = await prefix_of(browser)
        (folder / "vendor" / "preact.js").write_text("export const h = 2;\n")
        after = await prefix_of(browser)
        assert before != after
        assert (await browser.ask("GET", f"{before}/main.js")).status == 404
        assert (await browser.ask("GET", f"{after}/main.js")).status == 200

    run_dev(tmp_path / "d", story)


def test_development_mode_prevents_dns_rebinding(run, tmp_path):
    """Any site could point its name to 127.0.0.1 and log in with the public development keys."""
    foreign = ("evil.example", "localhost.evil.example:9001", "", "[::1")

    async def in_dev(web):
        for host in ("localhost:9001", "127.0.0.1:9001", "[::1]:9001"):
            assert (await Browser(web, host).ask("GET", "/")).status == 200
        for host in foreign:
            for path in ("/", "/session", "/s3/", "/api/v1/buckets"):
                assert (await Browser(web, host).ask("GET", path)).status == 421

    async def behind_any_proxy(web):
        for host in foreign:
            assert (await Browser(web, host).ask("GET", "/")).status == 200

    run_dev(tmp_path / "d", in_dev)
    run(behind_any_proxy)


def test_the_import_map_is_the_only_inline_script_allowed(run):
    """With `unsafe-inline`, a key that got into the markup would run with the session."""

    async def story(web):
        page = await Browser(web).ask("GET", "/")
        policy = page.headers["content-security-policy"]
        script = re.search(rb'"importmap">(.*?)</script>', page.body)[1]
        digest = base64.b64encode(hashlib.sha256(script).digest()).decode()
        assert f"script-src 'self' 'sha256-{digest}';" in policy
        assert "unsafe" not in policy
        assert "require-trusted-types-for 'script'" in policy

    run(story)


def test_only_modules_can_be_fetched(run, tmp_path):
    """A request path is a lookup key and never reaches the file system."""
    (tmp_path / "outside.js").write_text("secret")

    async def story(web):
        browser = Browser(web)
        prefix = await prefix_of(browser)
        for name in (
            *("../outside.js", "%2e%2e/outside.js", f"{tmp_path}/outside.js", "index.html"),
            *("vendor/../main.js", "vendor", "main.js/", "%00", ""),
        ):
            assert (await browser.ask("GET", f"{prefix}/{name}")).status == 404

    run(story)
