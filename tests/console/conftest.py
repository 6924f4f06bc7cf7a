"""A real browser at the console of a real server: one of each for all tests of a process, a page of its own for each test."""

from __future__ import annotations

import os
import shutil
import sys
import uuid
from contextlib import contextmanager

import pytest

from objstore.testing import S3Server
from objstore.testing.ports import free_port, give_back
from tests.kit.machines.hosts import stable_network
from tests.needs import BROWSERS, PLAYWRIGHT, require

WAIT_MS = 60_000
NAME = "console.test"
"""Leads to this machine in the browser, and is no secure context, as most servers at home and in labs are none."""
FLAGS = (
    *("--disable-quic", "--disable-background-networking", "--disable-component-update"),
    *("--disable-gpu", "--disable-software-rasterizer"),  # An emulated GPU only costs CPU time.
    f"--host-resolver-rules=MAP {NAME} 127.0.0.1",
)


@contextmanager
def running_console(**variables):
    """Start a server with a console; its address is `console_url`."""
    require("browser")
    require("playwright")
    port = free_port()
    environment = {
        "OBJSTORE_CONSOLE_ADDRESS": f"127.0.0.1:{port}",
        "OBJSTORE_SCRUB_INTERVAL_S": "0",
        **variables,
    }
    with S3Server(environment=environment, syncs=False) as server:
        server.console_url = f"http://127.0.0.1:{port}/"
        yield server
    give_back(port)


@pytest.fixture(scope="session")
def console():
    """Give the server that the tests of one process share."""
    with running_console() as server:
        yield server


@contextmanager
def running_browser():
    """Give the machine's browser. Beside it no other test of this process can run an event loop."""
    require("browser")
    require("playwright")
    sys.path.append(str(PLAYWRIGHT))
    from playwright.sync_api import sync_playwright

    program = next(filter(None, map(shutil.which, BROWSERS)))
    # Its protection does not work for root, who would not get a browser at all.
    flags = [*FLAGS, *(["--no-sandbox"] if os.geteuid() == 0 else [])]
    with sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=program, args=flags)
        yield running
        running.close()


@pytest.fixture(scope="module")
def browser():
    """Give one browser to all tests of a module."""
    with running_browser() as running:
        yield running


@pytest.fixture(scope="session")
def signed_in():
    """The browser state that `cookies` keeps for later modules, each of which has its own browser."""
    return {}


@pytest.fixture(scope="module")
def cookies(browser, console, signed_in):
    """Sign in as root, once for all tests that are about other things."""
    if console not in signed_in:
        signed_in[console] = root_cookies(browser, console)
    return signed_in[console]


def root_cookies(browser, server):
    with watched(browser) as page:
        sign_in(page, server)
        page.get_by_role("navigation", name="Menu").wait_for()
        return page.context.storage_state()


@contextmanager
def watched(browser, **options):
    """Give a page in a context of its own. A report of the content security policy, or an error of a script, fails the test."""
    context = browser.new_context(**{"locale": "en-GB", **options})
    context.set_default_timeout(WAIT_MS)
    page = context.new_page()
    faults = []
    page.on("pageerror", lambda error: faults.append(str(error)))
    page.on(
        "console", lambda line: faults.append(line.text) if "Security Policy" in line.text else None
    )
    with stable_network():
        yield page
    context.close()
    assert faults == []


@pytest.fixture
def page(browser, cookies):
    """Give a page that is signed in as root."""
    with watched(browser, storage_state=cookies) as page:
        yield page


@pytest.fixture
def stranger(browser, console):
    """Give a page that nobody has signed in on."""
    with watched(browser) as page:
        yield page


def sign_in(page, server, access_key="", secret_key=""):
    """Open the console where it is not open yet, and sign in; as root, unless keys are given."""
    if page.url == "about:blank":
        page.goto(server.console_url)
    page.get_by_label("Access key").fill(access_key or server.access_key)
    page.get_by_label("Secret key").fill(secret_key or server.secret_key)
    page.get_by_role("button", name="Sign in").click()


@pytest.fixture
def s3(console):
    """Give a client of boto3, which sees what the browser did."""
    return console.client()


@pytest.fixture
def bucket(s3):
    """Give a bucket that no other test uses."""
    name = f"b-{uuid.uuid4().hex[:12]}"
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def go(page, console):
    """Open a place of the console."""

    def open_place(place):
        page.goto(f"{console.console_url}#/{place}")
        return page

    return open_place
