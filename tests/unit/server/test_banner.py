"""The first screen: the secret is shown when it has to be, and only then; commands work as they are printed."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from objstore.config.addresses import Address
from objstore.config.root_keys import KeyOrigin, RootKeys, find_root_keys
from objstore.config.settings import Secret, build_settings
from objstore.model.instant import Instant
from objstore.server.banner import banner, console_url, endpoint_url, ready_event
from tests.kit.clients.certificates import make_certificates

SETTINGS = build_settings({"dirs": (Path("/data"),)})
HERE = Address("127.0.0.1", 9000)


def shown(settings=SETTINGS, *, secret="the-secret", origin=KeyOrigin.MADE, **more) -> str:
    """Return the banner."""
    keys = RootKeys("ACCESS", Secret(secret), origin, Path("/data/root-keys.toml"))
    return banner(settings, HERE, keys, ready_after_s=0.5, **more)


@pytest.mark.parametrize(
    ("origin", "times"),
    [
        (KeyOrigin.MADE, 1),
        (KeyOrigin.DEVELOPMENT, 1),
        (KeyOrigin.STORED, 0),
        (KeyOrigin.GIVEN, 0),
    ],
)
def test_secret_is_shown_once_and_never_again(origin, times) -> None:
    """A terminal's scroll-back and a container's log are read by many."""
    text = shown(origin=origin)
    assert text.count("ACCESS") - text.count("AWS_ACCESS") - text.count("SECRET_ACCESS") == 1
    assert text.count("the-secret") == times


def test_a_log_gets_no_secret_and_its_commands_work_all_the_same(tmp_path) -> None:
    """Output that no terminal shows is collected, kept for months, and read by people who may not read the store."""
    keys = find_root_keys([tmp_path])
    text = banner(SETTINGS, HERE, keys, ready_after_s=0.5, is_kept=True)
    assert keys.secret_key.reveal() not in text
    commands = text.partition("another terminal:")[2].partition("then with")[0]
    command = [*["sh", "-c"], f'{commands}\nprintf %s "$AWS_SECRET_ACCESS_KEY"']
    said = subprocess.run(command, capture_output=True, text=True, check=True, timeout=30)
    assert said.stdout == keys.secret_key.reveal()


def test_a_collector_of_json_gets_one_event() -> None:
    """It loses other lines, or takes each for an event of its own."""
    keys = RootKeys("ACCESS", Secret("the-secret"), KeyOrigin.MADE, Path("/data/root-keys.toml"))
    notices = ("Durability    one copy",)
    line = ready_event(
        SETTINGS, HERE, keys, notices=notices, ready_after_s=0.5, now=Instant(1_000_500)
    )
    event = json.loads(line)
    assert "\n" not in line
    assert "the-secret" not in line
    assert (event["event"], event["level"], event["timestamp"]) == (
        "ready",
        "info",
        "1970-01-01T00:16:40.500000Z",
    )
    assert event["notices"] == ["Durability one copy"]
    assert event["root_keys"] == "generated, saved in /data/root-keys.toml"


def test_endpoint_is_an_address_that_works_from_here() -> None:
    """`0.0.0.0` is where a server listens, not where a client connects."""
    assert endpoint_url(Address("0.0.0.0", 9000), is_tls=False) == "http://127.0.0.1:9000"
    assert endpoint_url(Address("::1", 443), is_tls=True) == "https://[::1]:443"


def test_lines_fit_a_terminal_and_quote_for_the_shell(tmp_path) -> None:
    """A line that a terminal breaks, or a shell takes apart, is not what was printed."""
    files = make_certificates(tmp_path)
    tls = build_settings({"dirs": (Path("/data"),), "tls_cert": files.cert, "tls_key": files.key})
    secret = "it's $HOME & `more`"
    text = shown(tls, secret=secret, notices=["Catalogue     " + "a few words " * 20])
    assert max(map(len, text.splitlines())) <= 80
    assert f"AWS_SECRET_ACCESS_KEY={secret}" in shlex.split(
        text.partition("another terminal:")[2].partition("then with")[0]
    )


def test_commands_accept_the_certificate_that_there_is(tmp_path) -> None:
    """The first command must not end with a certificate error; where the file can be trusted, it is."""
    files = make_certificates(tmp_path)
    pair = {"dirs": (Path("/data"),), "tls_cert": files.cert, "tls_key": files.key}
    assert "https://127.0.0.1:9000 --no-verify-ssl" in shown(build_settings(pair))
    files.cert.write_bytes(files.cert.read_bytes() + files.authority.read_bytes())
    text = shown(build_settings(pair))
    assert f"export AWS_CA_BUNDLE={files.cert}" in text
    assert "verify" not in text


def test_commands_pass_by_settings_for_other_servers(monkeypatch) -> None:
    """Where a company's proxy or a session at Amazon is set, the first command would go there, or be refused for its token."""
    for name in ("HTTP_PROXY", "NO_PROXY", "no_proxy", "AWS_SESSION_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", "http://proxy.example:3128")
    monkeypatch.setenv("no_proxy", "example.com")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of Amazon")
    text = shown()
    assert "\nexport no_proxy=example.com,127.0.0.1\n" in text
    assert "\nunset AWS_SESSION_TOKEN\n" in text
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.delenv("AWS_SESSION_TOKEN")
    assert "no_proxy" not in (text := shown())
    assert "unset" not in text


def test_python_that_is_named_runs_what_is_printed() -> None:
    """A distribution's Python has no boto3: the first thing that a newcomer sees would be a traceback."""
    lines = shown().partition("and boto3:\n\n")[2].splitlines()
    assert lines[0] == f"{sys.executable} <<'END'"
    assert lines[-1] == "END"
    compile("\n".join(lines[1:-1]), "banner", "exec")


def test_the_console_is_named_where_there_is_one() -> None:
    """People look for it at the port that they know from elsewhere, and a reader of logs clicks the address."""
    assert "Console       http://127.0.0.1:9001\n" in shown()
    assert "Console" not in shown(build_settings({"console_address": ""}))
    everywhere = build_settings({"console_address": "0.0.0.0:81", "tls_cert": Path("a.pem")})
    assert console_url(everywhere.listen) == "https://127.0.0.1:81"


def test_commands_on_windows_are_for_powershell(monkeypatch) -> None:
    monkeypatch.setattr("objstore.operating_system.machine.is_windows", lambda: True)
    lines = shown(secret="it's $secret", origin=KeyOrigin.DEVELOPMENT).splitlines()
    assert "$env:AWS_SECRET_ACCESS_KEY = 'it''s $secret'" in lines
    assert lines[lines.index("@'") + 1] == "import boto3"
    assert lines[-1].startswith("'@ | & ")
    assert not [line for line in lines if line.startswith("export")]
