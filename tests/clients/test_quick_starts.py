"""SDKs as their quick starts show them: no option but the endpoint, and keys from the environment.

Most SDKs then put the bucket into the host name. A store that looks for it elsewhere makes a bucket of an uploaded object, and
nobody sees an error: so after each step of a program the store is looked at from outside, with the bucket in the path.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import uuid
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.needs import MOUNTING, require

HERE = Path(__file__).parent
JAVASCRIPT = HERE / "javascript" / "quick_start.mjs"
PROGRAMS = {
    "javascript": ("node", "quick_start.mjs"),
    "java": (
        "java",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        "{built}/classes:{built}/jars/*",
        "QuickStart",
    ),
    "go": ("{built}/client",),
    "ruby": ("ruby", str(HERE / "ruby" / "quick_start.rb")),
    "boto3": (sys.executable, str(HERE / "programs" / "quick_start_program.py")),
}
STEPS = (
    ("create", "done", ()),
    ("put", "done", ("notes.txt",)),
    ("get", "hello", ("notes.txt",)),
    ("copy", "done", ("copy", "notes.txt")),
    ("parts", "done", ("copy", "notes.txt", "parts")),
    ("list", "copy notes.txt parts", ("copy", "notes.txt", "parts")),
    ("delete", "done", ("copy", "parts")),
    ("delete_many", "done", ()),
    ("delete_bucket", "done", None),
)
"""What a program is told, what it answers, and which objects the bucket has then; None where there is no bucket."""
DEADLINE_S = 200
"""A program that hangs must not hang the tests; it says nothing about how fast one is on a busy machine."""


@pytest.mark.parametrize("server", ["http"], indirect=True)
@pytest.mark.parametrize("language", PROGRAMS)
def test_each_step_does_what_it_says_and_nothing_else(shell, s3, language):
    """The same for an endpoint by name and by number."""
    bucket = f"quick-{uuid.uuid4().hex[:16]}"
    before = store_of(s3)
    command = command_of(shell, language)
    with talking(shell, [*with_hosts(shell, f"{bucket}.localhost"), *command]) as ask:
        for host in ("localhost", "127.0.0.1"):
            assert ask(f"open http://{host}:{shell.server.port} {bucket}") == "done"
            for step, answer, keys in STEPS:
                assert ask(step) == answer, (host, step)
                made = {} if keys is None else {bucket: keys}
                assert store_of(s3) == before | made, (host, step)


def store_of(s3):
    """Return the keys in each bucket."""
    names = [found["Name"] for found in s3.list_buckets()["Buckets"]]
    pages = {name: s3.list_objects_v2(Bucket=name).get("Contents", ()) for name in names}
    return {name: tuple(entry["Key"] for entry in page) for name, page in pages.items()}


def command_of(shell, language):
    """Return how the program of a language is run."""
    built = ""
    if language == "ruby":
        require("ruby")
    elif language != "boto3":
        built = shell.built(language)
    if language == "javascript":
        (shell.folder / "node_modules").symlink_to(built / "node_modules")
        (shell.folder / "quick_start.mjs").write_bytes(JAVASCRIPT.read_bytes())
    return [word.format(built=built) for word in PROGRAMS[language]]


def with_hosts(shell, name):
    """Return what to put before a command, so that it finds a name below localhost: not every machine resolves them."""
    require("mounting")
    hosts = shell.folder / "hosts"
    hosts.write_text(f"127.0.0.1 localhost {name}\n", encoding="ascii")
    return [*MOUNTING, "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]


@contextmanager
def talking(shell, command):
    """Run a program; give what tells it a step and returns its answer, a line each."""
    environment = shell.environment()
    del environment["AWS_ENDPOINT_URL"]
    with subprocess.Popen(
        command,
        cwd=shell.folder,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        end = threading.Timer(DEADLINE_S, process.kill)
        end.start()

        def ask(step):
            process.stdin.write(f"{step}\n")
            process.stdin.flush()
            return process.stdout.readline().rstrip("\n")

        try:
            yield ask
        finally:
            end.cancel()
            process.kill()
