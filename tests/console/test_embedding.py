"""Where the console stands: below a path of a proxy, and in no frame of others."""

from __future__ import annotations

import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from tests.console.conftest import sign_in

BELOW = "/storage/console"
FRAMING = b"<!doctype html><title>theirs</title><iframe src='%s'></iframe>"


@pytest.fixture
def proxy(console):
    """A proxy that serves the console below a path, and beside it a page that frames the console."""
    behind = urlsplit(console.console_url).netloc

    class Passing(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def pass_on(self):
            if self.path == "/theirs":
                return self.reply(
                    200, [("Content-Type", "text/html")], FRAMING % console.console_url.encode()
                )
            if not self.path.startswith(f"{BELOW}/"):
                return self.reply(404, [], b"")
            body = self.rfile.read(int(self.headers.get("content-length") or 0))
            line = http.client.HTTPConnection(behind, timeout=60)
            line.request(self.command, self.path.removeprefix(BELOW), body, dict(self.headers))
            answer = line.getresponse()
            content = answer.read()
            ours = {"connection", "content-length", "transfer-encoding"}
            kept = [pair for pair in answer.getheaders() if pair[0].lower() not in ours]
            line.close()
            size = answer.getheader("content-length") or str(len(content))
            return self.reply(answer.status, kept, content, size)

        def reply(self, status, headers, content, size=""):
            self.send_response_only(status)
            for pair in [*headers, ("Content-Length", size or str(len(content)))]:
                self.send_header(*pair)
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, *_):
            pass

    for method in ("GET", "HEAD", "POST", "PUT", "DELETE"):
        setattr(Passing, f"do_{method}", Passing.pass_on)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Passing)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()
    thread.join()


def test_everything_works_below_a_path(stranger, console, proxy, bucket, s3):
    """Many share one name for all that they run; consoles that forget the path show an empty page there."""
    s3.put_object(Bucket=bucket, Key="a/letter.txt", Body=b"words", ContentType="text/plain")
    stranger.goto(f"{proxy}{BELOW}/#/browse/{bucket}")
    sign_in(stranger, console)
    stranger.get_by_role("link", name="a/").click()
    stranger.get_by_role("link", name="letter.txt").click()
    stranger.locator(".preview pre").get_by_text("words").wait_for()
    stranger.get_by_role("link", name="Buckets").first.click()
    stranger.get_by_role("link", name=bucket).wait_for()


def test_no_page_of_others_can_hold_the_console(browser, proxy):
    """A frame under a harmless button would let strangers click on Delete."""
    page = browser.new_page()
    page.goto(f"{proxy}/theirs")
    assert page.frames[1].get_by_label("Access key").count() == 0
    assert page.frames[1].url.startswith("chrome-error:")
    page.close()
