"""A real browser: a page of another origin uploads by PUT and by form, and reads back."""

from __future__ import annotations

import json
import os
import queue
import shutil
import signal
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import boto3
from botocore.config import Config

from tests.needs import BROWSERS, require

PAGE = (Path(__file__).parent / "browser" / "page.html").read_bytes()
SIZE = 300_000
REPORT_S = 60
FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
    *("--disable-background-networking", "--disable-component-update", "--disable-extensions"),
)


class Site:
    """The origin of the page: gives it what it may do, and takes its report."""

    def __init__(self):
        self.given = {}
        self.reports = queue.Queue()
        site = self

        class Answers(BaseHTTPRequestHandler):
            def do_GET(self):
                if self.path == "/given":
                    self.reply(json.dumps(site.given).encode(), "application/json")
                else:
                    self.reply(PAGE if self.path == "/" else b"done", "text/html; charset=utf-8")

            def do_POST(self):
                body = self.rfile.read(int(self.headers["content-length"]))
                self.reply(b"", "text/plain")
                site.reports.put(json.loads(body))

            def reply(self, body, kind):
                self.send_response(200)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Answers)
        self.origin = f"http://127.0.0.1:{self.server.server_port}"


@contextmanager
def running(site):
    """Serve a site for the time of a block."""
    thread = threading.Thread(target=site.server.serve_forever, daemon=True)
    thread.start()
    try:
        yield site
    finally:
        site.server.shutdown()
        site.server.server_close()
        thread.join()


@contextmanager
def browsing(address, folder):
    """Open an address in a browser without windows."""
    program = next(filter(None, map(shutil.which, BROWSERS)))
    # Its protection does not work for root, who would not get a browser at all.
    flags = [*FLAGS, f"--user-data-dir={folder}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
    with (folder / "log").open("wb") as log:
        # The program may be a shell script, which would not pass a signal on to the browser.
        browser = subprocess.Popen(
            [program, *flags, address], stdout=log, stderr=log, process_group=0
        )
        try:
            yield browser
        finally:
            os.killpg(browser.pid, signal.SIGKILL)
            browser.wait(20)


def test_a_page_of_another_origin_uploads_and_reads(server, s3, bucket, tmp_path):
    """CORS, links and forms are made for browsers, and only a browser applies all of its rules (s3 rules 2.6, 6.5)."""
    require("browser")
    closed = {"Bucket": f"{bucket}-closed", "Key": "k"}
    s3.create_bucket(Bucket=closed["Bucket"])
    s3.put_object(**closed, Body=b"x")
    client = boto3.client(
        "s3", **server.client_arguments(), config=Config(signature_version="s3v4")
    )
    with running(Site()) as site:
        rule = {
            "AllowedOrigins": [site.origin],
            "AllowedMethods": ["GET", "PUT", "POST"],
            "AllowedHeaders": ["*"],
            "ExposeHeaders": ["ETag", "x-amz-meta-by"],
        }
        s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
        put = {
            "Bucket": bucket,
            "Key": "put",
            "ContentType": "image/png",
            "Metadata": {"by": "page"},
        }
        get = client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "put"})
        scripted, plain = (
            {"success_action_status": "201"},
            {"success_action_redirect": f"{site.origin}/done"},
        )
        forms = [
            client.generate_presigned_post(bucket, "forms/${filename}", dict(fields), [fields])
            for fields in (scripted, plain)
        ]  # fmt: skip
        site.given = {
            "size": SIZE,
            "put": client.generate_presigned_url("put_object", put),
            "get": get,
            "url": forms[0]["url"],
            "scripted": forms[0]["fields"],
            "plain": forms[1]["fields"],
            "refused": get[:-4] + "0000",
            "closed": client.generate_presigned_url("get_object", closed),
        }
        with browsing(site.origin, tmp_path):
            report = site.reports.get(timeout=REPORT_S)
    content = bytes(at % 251 for at in range(SIZE))
    chosen = report["form"]["key"]
    for key in ("put", "forms/from a script.png", chosen):
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == content
    etag = s3.head_object(Bucket=bucket, Key="put")["ETag"]
    assert report == {
        "put": [200, etag],
        "get": [200, True, "page"],
        "post": [201, True],
        "form": {"bucket": bucket, "key": chosen, "etag": etag},
        "refused": [403, True],
        "closed": "TypeError",
    }
    assert chosen.endswith("\u00fc.png")
