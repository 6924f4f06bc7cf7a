"""The examples of the getting started, client and browser guides, run as printed."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from tests.needs import NEEDS, require

pytestmark = pytest.mark.system


ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs" / "clients.md").read_text(encoding="utf-8")
LABELLED = re.compile(r"^```(\w+) (\w+)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
GETTING_STARTED = (ROOT / "docs" / "getting-started.md").read_text(encoding="utf-8")
FIRST_STEPS = {name: (language, text) for language, name, text in LABELLED.findall(GETTING_STARTED)}
SNIPPETS = {name: (language, text) for language, name, text in LABELLED.findall(PAGE)}
IN_OUR_ENVIRONMENT = ("boto3", "minio")
IN_MORE_CLIENTS = ("polars", "deltalake")
EXPECTED = {
    "aws",
    "s3cmd",
    "curl",
    "rclone",
    "restic",
    "boto3",
    "minio",
    "s3fs",
    "pyarrow",
    "obstore",
    "polars",
    "deltalake",
}
MAKE_NO_BUCKETS = ("obstore", "polars", "deltalake")


def test_every_client_has_a_snippet():
    """A snippet that lost its label would silently not be run any more."""
    assert set(SNIPPETS) == EXPECTED


@pytest.mark.parametrize("name", sorted(EXPECTED))
def test_the_snippet_works(shell, s3, name):
    """Copied into a shell with the settings of the page."""
    language, text = SNIPPETS[name]
    more = {"SSL_CERT_FILE": shell.authority} if shell.secure else {}
    if language == "sh":
        if name in NEEDS:
            require(name)
        shell.run("bash", "-eu", "-o", "pipefail", "-c", text, **more)
        return
    if name in IN_MORE_CLIENTS:
        require("more-clients")
    if name in MAKE_NO_BUCKETS:
        s3.create_bucket(Bucket=f"demo-{name}")
    homes = dict.fromkeys(IN_OUR_ENVIRONMENT, sys.executable)
    homes |= dict.fromkeys(IN_MORE_CLIENTS, str(ROOT / ".venv-more-clients/bin/python"))
    snippet = shell.folder / "snippet.py"
    snippet.write_text(text, encoding="utf-8")
    shell.run_python(
        snippet, python=homes.get(name, "python"), PYTHONWARNINGS="error::ResourceWarning", **more
    )


def test_pages_for_browsers(shell):
    """The rules, the link and the form of docs/browsers.md are made as they stand there."""
    page = (ROOT / "docs" / "browsers.md").read_text(encoding="utf-8")
    ((language, _, text),) = LABELLED.findall(page)
    assert language == "python"
    snippet = shell.folder / "snippet.py"
    snippet.write_text(text, encoding="utf-8")
    shell.run_python(snippet, python=sys.executable)


def test_getting_started_has_its_examples():
    """A snippet that lost its label would silently not be run any more."""
    assert set(FIRST_STEPS) == {"aws", "boto3", "rclone"}


@pytest.mark.parametrize("name", sorted(FIRST_STEPS))
def test_first_steps_work(shell, name):
    """With nothing but the keys in the place of the dots, and the address of this server: no setting helps along."""
    language, text = FIRST_STEPS[name]
    server = shell.server
    keys = iter((server.access_key, server.secret_key))
    text = re.sub(r"\.\.\.", lambda _: next(keys), text)
    text = text.replace("http://127.0.0.1:9000", server.endpoint_url)
    for page in ("README.md", "docs/clients.md"):
        (shell.folder / page).parent.mkdir(exist_ok=True)
        (shell.folder / page).write_text(GETTING_STARTED, encoding="utf-8")
    unset = ("AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION")
    unset += ("AWS_CA_BUNDLE",) if name == "rclone" else ()
    without = ("env", *(f"--unset={setting}" for setting in unset))
    trust = {"SSL_CERT_FILE": shell.authority} if shell.secure else {}
    if language == "python":
        shell.run(*without, sys.executable, "-c", text, **trust)
        return
    if name == "rclone":
        require(name)
    shell.run(*without, "bash", "-eu", "-o", "pipefail", "-c", text, **trust)


def test_the_settings_of_the_page_are_those_of_the_tests(shell):
    """The tests export what the page tells users to export, and nothing else that could help a client."""
    told = set(re.findall(r"^ *export (\w+)=", PAGE.partition("## Command line")[0], re.MULTILINE))
    ours = {name for name in shell.environment() if name.startswith(("AWS_", "SSL_CERT"))}
    assert ours - {"AWS_EC2_METADATA_DISABLED"} <= told  # That one only keeps clients local.
    assert told - ours <= {"AWS_CA_BUNDLE", "SSL_CERT_FILE"}


def test_the_table_names_the_locked_versions():
    """The versions in the support matrix are the ones that the lock files install."""
    folder = ROOT / "requirements"
    locks = "".join(
        lock.read_text() for lock in (folder / "dev.lock", *folder.glob("*clients*.lock"))
    )
    locked = set(re.findall(r"^([a-z0-9-]+)==(\S+)", locks, re.MULTILINE))
    support = (ROOT / "docs" / "support.md").read_text(encoding="utf-8")
    rows = re.findall(r"`([a-z0-9-]+)` (\d[\d.]*\d)", support.partition("## Clients")[2])
    assert len(rows) == 20
    assert set(rows) <= locked
