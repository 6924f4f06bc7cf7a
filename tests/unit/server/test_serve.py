"""A process that serves: from its first line to its exit code."""

from __future__ import annotations

import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from tests.kit.clients.certificates import make_certificates

PROGRAM = """
import asyncio, fcntl, socket, sys, termios, time
from contextlib import asynccontextmanager
from types import SimpleNamespace
from objstore.model.startup import StartupError
from objstore.config.root_keys import configured_root_keys
from objstore.observability.metrics import Metrics
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.serve import run
from objstore.config.sources import load_settings

def knock(address):
    # Until nobody opens; the loop waits for this thread before it ends.
    host, port = address.split(":")
    for _ in range(200):
        try:
            socket.create_connection((host, int(port))).close()
        except ConnectionRefusedError:
            print("the port is closed", flush=True)
            return
        time.sleep(0.01)

@asynccontextmanager
async def open_node(settings, readiness):
    if settings.s3.region == "nowhere":
        readiness.step = "looking for it"
        print("opens at", settings.listen.address, flush=True)
        try:
            await asyncio.Event().wait()
        finally:
            print("undone", flush=True)
    if settings.s3.region == "refused":
        asyncio.get_running_loop().run_in_executor(None, knock, settings.listen.address)
        raise StartupError("it is no store")
    draining = asyncio.Event()
    readiness.become_ready()
    readiness.on_drain(draining.set)
    readiness.on_drain(lambda: print("draining", flush=True))
    async def app(scope, receive, send):
        print("in flight", flush=True)
        if scope["path"] == "/until-drain":
            await draining.wait()
        while scope["path"] == "/metrics-loaded" and "prometheus_client.exposition" not in sys.modules:
            await asyncio.sleep(0.01)
        if scope["path"] == "/for-ever":
            await asyncio.Event().wait()
        status = 503 if scope["path"] == "/ready" and readiness.problems() else 200
        await send({"type": "http.response.start", "status": status, "headers": [(b"Content-Length", b"2")]})
        await send({"type": "http.response.body", "body": b"ok"})
    keys = configured_root_keys(settings.access, is_dev=True)
    yield SimpleNamespace(
        app=app, readiness=readiness, root_keys=keys, notices=("a notice",), metrics=Metrics(), workers=None,
        console=LazyConsole(lambda: ConsoleApps(app, app)),
    )
    print("node closed", flush=True)

if sys.stdin.isatty():
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)  # as a login makes it the terminal of its session
flags = {"dev": True, "address": "127.0.0.1:0", "console_address": ""}
flags.update(word.split("=", 1) for word in sys.argv[1:])
settings = load_settings(flags=flags, environ={})
sys.exit(run(settings, open_node, announce=lambda text: print(text, flush=True)))
"""
DEADLINE_S = 600
NOHUP = ("sh", "-c", "trap '' HUP; exec \"$@\"", "sh")
"""What nohup does, without its redirections."""
HANG_UP = (
    "import os, signal, sys; signal.signal(1, signal.SIG_DFL); os.execvp(sys.argv[1], sys.argv[1:])"
)
AS_USUAL = (sys.executable, "-c", HANG_UP)
"""The opposite: these tests may run under nohup themselves."""


class Server:
    """A child that serves, its address, and what it has said."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.banner = ""
        self.address = ("127.0.0.1", 0)

    def read_until(self, text: str) -> str:
        """Return the child's output up to the line that holds this text."""
        said = ""
        for line in self.process.stdout or ():
            said += line
            if text in line:
                return said
        raise AssertionError(f"the server ended without saying {text!r}: {said}")

    def ask(self, path: str) -> tuple[threading.Thread, list[object]]:
        """Send a request from a thread; return the thread and where the status, or the error, will be."""
        outcome: list[object] = []

        def talk() -> None:
            connection = http.client.HTTPConnection(*self.address, timeout=DEADLINE_S)
            try:
                connection.request("GET", path)
                outcome.append(connection.getresponse().status)
            except (OSError, http.client.HTTPException) as error:
                outcome.append(type(error))
            finally:
                connection.close()

        thread = threading.Thread(target=talk)
        thread.start()
        return thread, outcome


@contextmanager
def serving(
    *tls: Path,
    terminal: int = subprocess.DEVNULL,
    before: Sequence[str] = (),
    until: str = "s3.put_object",
    **settings: object,
) -> Iterator[Server]:
    """Run the program until the block ends, in a session of its own; `before` is a command that starts it."""
    settings |= dict(zip(("tls_cert", "tls_key"), tls, strict=False))
    words = [f"{name}={value}" for name, value in settings.items()]
    command = [*before, sys.executable, "-c", PROGRAM, *words]
    with subprocess.Popen(
        command,
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        start_new_session=True,
    ) as process:
        server = Server(process)
        try:
            server.banner = server.read_until(until)
            found = re.search(r"127\.0\.0\.1:(\d+)", server.banner)
            assert found
            server.address = ("127.0.0.1", int(found[1]))
            yield server
        finally:
            process.kill()


def test_request_in_flight_finishes_and_the_node_closes_in_order() -> None:
    """A deployment must not cost a client its answer."""
    with serving() as server:
        thread, outcome = server.ask("/until-drain")
        server.read_until("in flight")
        server.process.send_signal(signal.SIGTERM)
        thread.join(DEADLINE_S)
        assert outcome == [200]
        server.read_until("node closed")
        assert server.process.wait(DEADLINE_S) == 0


def test_a_refused_start_takes_no_requests_while_it_ends() -> None:
    """Probes ask all the time: the log ended with a complaint about their tasks, behind the reason that somebody looks for."""
    command = [sys.executable, "-c", PROGRAM, "region=refused"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    assert "StartupError: it is no store" in done.stderr
    assert "the port is closed" in done.stdout


def test_request_beyond_the_deadline_is_cut_and_told_by_the_exit_code() -> None:
    """Supervisors wait only so long; whoever reads their log must see that something was cut."""
    with serving(drain_deadline_s=0.1) as server:
        thread, outcome = server.ask("/for-ever")
        server.read_until("in flight")
        server.process.send_signal(signal.SIGINT)
        thread.join(DEADLINE_S)
        assert outcome in ([http.client.RemoteDisconnected], [ConnectionResetError])
        assert server.process.wait(DEADLINE_S) == 1


def test_the_page_of_metrics_is_loaded_before_somebody_asks() -> None:
    """It takes a while, so that a start does not wait for it; an upgrade may have replaced its files by the first question."""
    with serving() as server:
        thread, outcome = server.ask("/metrics-loaded")
        thread.join(DEADLINE_S)
        assert outcome == [200]


def test_second_signal_ends_at_once() -> None:
    """Whoever presses Ctrl+C twice means it."""
    with serving() as server:
        thread, outcome = server.ask("/for-ever")
        server.read_until("in flight")
        server.process.send_signal(signal.SIGTERM)
        server.read_until("draining")
        server.process.send_signal(signal.SIGTERM)
        assert server.process.wait(DEADLINE_S) == 128 + signal.SIGTERM
        thread.join(DEADLINE_S)
        assert outcome != [200]


def test_load_balancers_can_see_the_end_coming() -> None:
    """They ask every few seconds: until they know, requests still come, and a closed port would be an error to somebody."""
    with serving(drain_delay_s=2) as server:
        server.process.send_signal(signal.SIGTERM)
        server.read_until("drain_announced")
        asked = [server.ask(path) for path in ("/ready", "/other")]
        for thread, _ in asked:
            thread.join(DEADLINE_S)
        assert [outcome for _, outcome in asked] == [[503], [200]]
        assert server.process.wait(DEADLINE_S) == 0


def test_a_long_start_is_seen_to_be_alive_and_can_be_given_up() -> None:
    """A supervisor kills what does not answer, in the middle of a recovery; whoever stops it wants it stopped."""
    with serving(region="nowhere", until="opens at") as server:
        with closing(http.client.HTTPConnection(*server.address, timeout=DEADLINE_S)) as connection:
            connection.request("GET", "/_/health/live")
            answer = connection.getresponse()
            assert (answer.status, json.load(answer)["status"]) == (200, "live")
            connection.request("GET", "/_/health/ready")
            answer = connection.getresponse()
            assert answer.status == 503
            assert json.load(answer)["problems"] == {"state": "starting", "step": "looking for it"}
        thread, outcome = server.ask("/photos/cat")
        server.process.send_signal(signal.SIGTERM)
        server.read_until("undone")
        assert server.process.wait(DEADLINE_S) == 0
        thread.join(DEADLINE_S)
        assert outcome != [200]


def test_banner_tells_what_to_do_next_and_development_data_goes_away() -> None:
    """The first screen decides whether somebody gets on; temporary data has to be temporary."""
    with serving() as server:
        assert "DEVELOPMENT MODE" in server.banner
        assert "a notice" in server.banner
        directory = re.search(r"Data +(\S+)", server.banner)
        assert directory
        assert os.path.isdir(directory[1])
        server.process.send_signal(signal.SIGTERM)
        server.process.wait(DEADLINE_S)
        assert not os.path.exists(directory[1])


def test_hangup_serves_the_renewed_certificate(tmp_path) -> None:
    """Certificates are renewed every few weeks; a restart for each would be an outage for each."""
    old = make_certificates(tmp_path)
    with serving(old.cert, old.key) as server:
        before = ssl.get_server_certificate(server.address, timeout=DEADLINE_S)
        new = make_certificates(tmp_path)
        server.process.send_signal(signal.SIGHUP)
        server.read_until("certificate_reloaded")
        after = ssl.get_server_certificate(server.address, timeout=DEADLINE_S)
        assert before != after
        assert new.cert.read_text(encoding="ascii").startswith(after.strip())


def test_failed_renewal_is_logged_and_serving_goes_on(tmp_path) -> None:
    """Half-written files must not take the server down before somebody reads its log."""
    files = make_certificates(tmp_path)
    with serving(files.cert, files.key) as server:
        before = ssl.get_server_certificate(server.address, timeout=DEADLINE_S)
        files.key.write_text("half a key", encoding="ascii")
        server.process.send_signal(signal.SIGHUP)
        server.read_until("certificate_kept")
        assert ssl.get_server_certificate(server.address, timeout=DEADLINE_S) == before


def test_closing_the_terminal_ends_the_server(tmp_path) -> None:
    """One that stayed would hold port and data, and nobody would see it; SIGHUP alone still renews certificates."""
    files = make_certificates(tmp_path)
    window, terminal = os.openpty()
    with serving(files.cert, files.key, terminal=terminal, before=AS_USUAL) as server:
        os.close(terminal)
        server.process.send_signal(signal.SIGHUP)
        server.read_until("certificate_reloaded")
        os.close(window)
        server.read_until("node closed")
        assert server.process.wait(DEADLINE_S) == 0


def test_nohup_keeps_the_server_beyond_its_terminal(tmp_path) -> None:
    """Whoever says nohup wants it to stay, with certificates that can be renewed."""
    files = make_certificates(tmp_path)
    window, terminal = os.openpty()
    with serving(files.cert, files.key, terminal=terminal, before=NOHUP) as server:
        os.close(terminal)
        os.close(window)
        server.read_until("certificate_reloaded")
        assert ssl.get_server_certificate(server.address, timeout=DEADLINE_S)
